//! The `#SBATCH` lines of a script.

use crate::error::OptionError;
use crate::getopt::{Operands, Parsed, parse};
use crate::tables::SBATCH_OPTIONS;

/// The words of a line without their quotes. A comment ends it.
fn words(line: &str) -> Option<Vec<String>> {
    let (mut words, mut word, mut open) = (Vec::new(), None::<String>, None);
    let mut letters = line.chars();
    while let Some(letter) = letters.next() {
        match (open, letter) {
            (_, '\\') => word.get_or_insert_default().extend(letters.next()),
            (Some(quote), _) if letter == quote => open = None,
            (None, '"' | '\'') => {
                open = Some(letter);
                word.get_or_insert_default();
            }
            (None, '#') => break,
            (None, _) if letter.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(letter),
        }
    }
    words.extend(word);
    open.is_none().then_some(words)
}

fn is_no_command(line: &str) -> bool {
    line.trim().is_empty() || line.trim_start().starts_with('#')
}

/// A note for the first `#SBATCH` line that does not count, as in Slurm.
pub fn ignored_directive(script: &str) -> Option<String> {
    let command = script.lines().take_while(|line| is_no_command(line)).count() + 1;
    // A here-document may be the script of another job.
    let own = script.lines().take_while(|line| is_no_command(line) || !line.contains("<<"));
    own.zip(1..).filter(|(line, _)| line.trim_start().starts_with("#SBATCH")).find_map(
        |(line, number): (&str, usize)| {
            let remedy = match number > command {
                true => format!("move it above the first command, which is in line {command}"),
                false if line.starts_with('#') => return None,
                false => "remove the space before it".to_owned(),
            };
            Some(format!("the #SBATCH in line {number} is ignored, as in Slurm; {remedy}"))
        },
    )
}

/// The options of each `#SBATCH` line, with its number. They end before the first command.
pub fn directives(script: &str) -> impl Iterator<Item = (usize, Parsed)> {
    let head = script.lines().take_while(|line| is_no_command(line));
    head.zip(1..).filter_map(|(line, number)| {
        let words = words(line.strip_prefix("#SBATCH")?);
        let mut parsed = parse(SBATCH_OPTIONS, words.as_deref().unwrap_or_default(), Operands::Anywhere);
        if parsed.operands == ["hetjob"] || parsed.operands == ["packjob"] {
            let advice = "all nodes of a job are alike; submit each component as a job";
            parsed.errors.push(OptionError::Unsupported { written: line.to_owned(), advice });
        }
        if parsed.errors.is_empty() && (words.is_none() || !parsed.operands.is_empty()) {
            let expected = "only options, as in --time=10, and values with spaces between quotes";
            parsed.errors.push(OptionError::Invalid { written: line.to_owned(), expected });
        }
        Some((number, parsed))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{JobOptions, Shape};

    #[test]
    fn directives_end_before_the_first_command() {
        let script = "#!/bin/sh\n\n  # note\n#SBATCH -J 'a b' -c2 # two\r\n##SBATCH -c3\ntrue\n#SBATCH -c4\n";
        let found: Vec<_> = directives(script).collect();
        let [(4, parsed)] = found.as_slice() else { panic!("{found:?}") };
        assert_eq!((parsed.value("job-name"), parsed.value("cpus-per-task")), (Some("a b"), Some("2")));
    }

    #[test]
    fn ignored_directive_is_named_with_its_line() {
        let note = |rest: &str| ignored_directive(&format!("#!/bin/sh\n#SBATCH -c2\n{rest}#SBATCH -a1-2\n"));
        assert!(note("set -e\n").is_some_and(|note| note.contains("line 4 is") && note.ends_with("line 3")));
        assert!(note("  ").is_some_and(|note| note.contains("line 3 is") && note.contains("space")));
        assert_eq!(["", "true\n#", "sbatch <<E\n"].map(note), [None, None, None]);
    }

    #[test]
    fn line_with_other_words_is_an_error() {
        for line in ["--time = 5", "-J 'open", "hetjob", "\u{2013}-time=5"] {
            assert_eq!(directives(&format!("#SBATCH {line}")).next().unwrap().1.errors.len(), 1, "{line}");
        }
    }

    proptest! {
        #[test]
        fn any_options_give_errors_or_a_shape_for_all_tasks(
            line in "( (-[acdnNtG]|--(mem-per-cpu|gres|signal|gpus-per-task|ntasks-per-node)=)([0-9]{1,10}|[-0-9:,%@é]{0,6})){1,6}"
        ) {
            let mut options = JobOptions::default();
            for (_, parsed) in directives(&format!("#SBATCH{line}")) {
                parsed.options.iter().for_each(|given| drop(options.apply(given)));
            }
            let shape = Shape::of(&options, |shape| shape.cpus <= 64);
            prop_assert!(shape.nodes > 0 && shape.tasks >= shape.nodes && shape.cpus >= shape.tasks_on(0));
        }
    }
}
