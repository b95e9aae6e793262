//! The command blocks of the manual's pages about Kubernetes. A block's name is `PAGE/HEADING/NUMBER`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::process::{read_text, root};

/// Each line has the name of a block that cannot run on the test cluster, and the reason.
const NOT_RUN: &str = "deploy/rehearsal/manual/not-run.txt";
/// Languages of blocks without commands. Any other block counts, so that none escapes by its language.
const DATA_LANGUAGES: [&str; 4] = ["json", "text", "toml", "yaml"];

/// The commands of each block, by its name.
pub type Blocks = BTreeMap<String, String>;

fn anchor(heading: &str) -> String {
    let words = heading.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join("-").to_ascii_lowercase()
}

fn of_page(page: &str, text: &str) -> Blocks {
    let (mut blocks, mut counts, mut heading) = (Blocks::new(), BTreeMap::new(), String::new());
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        if line.starts_with('#') {
            heading = anchor(line);
        }
        let fence = line.split_once("```").filter(|(indent, _)| indent.trim().is_empty());
        let Some((indent, language)) = fence else { continue };
        let inside = lines.by_ref().take_while(|line| line.trim() != "```");
        let commands = inside.flat_map(|line| [line.strip_prefix(indent).unwrap_or(line), "\n"]).collect();
        if !DATA_LANGUAGES.contains(&language) {
            let number = counts.entry(heading.clone()).and_modify(|count| *count += 1).or_insert(1);
            blocks.insert(format!("{page}/{heading}/{number}"), commands);
        }
    }
    blocks
}

fn files(directory: &Path) -> Result<Vec<PathBuf>, String> {
    std::fs::read_dir(directory)
        .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect())
        .map_err(|error| format!("{} cannot be listed: {error}", directory.display()))
}

pub fn read() -> Result<Blocks, String> {
    let mut blocks = Blocks::new();
    for file in files(&root().join("docs/operate"))? {
        let page = file.file_stem().unwrap_or_default().to_string_lossy();
        if page.starts_with("kubernetes") {
            blocks.extend(of_page(&page, &read_text(&file)?));
        }
    }
    Ok(blocks)
}

fn problems(blocks: &Blocks, run: &BTreeSet<&str>, not_run: &str) -> Vec<String> {
    let entries = not_run.lines().filter(|line| !line.starts_with('#'));
    let excused: BTreeSet<&str> = entries.filter_map(|line| Some(line.trim().split_once(' ')?.0)).collect();
    let known: BTreeSet<&str> = blocks.keys().map(String::as_str).collect();
    let named = run | &excused;
    let forgotten = known.difference(&named);
    forgotten
        .map(|name| format!("no step runs {name}: add it to one, or to {NOT_RUN} with a reason"))
        .chain(named.difference(&known).map(|name| format!("the manual has no block {name}")))
        .chain(run.intersection(&excused).map(|name| format!("{name} runs: remove it from {NOT_RUN}")))
        .collect()
}

/// Fails unless each block is either among those that run, or listed with a reason.
pub fn account_for(blocks: &Blocks, run: &BTreeSet<&str>) -> Result<(), String> {
    let problems = problems(blocks, run, &read_text(&root().join(NOT_RUN))?);
    if problems.is_empty() { Ok(()) } else { Err(problems.join("\n")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str =
        "# Set it up\n```bash\n# why\na\n```\n```yaml\nb: 1\n```\n- Then:\n  ```\n  c\n    d\n  ```\n";

    #[test]
    fn blocks_keep_their_text_and_are_numbered_under_their_heading() {
        let expected = [("p/set-it-up/1", "# why\na\n"), ("p/set-it-up/2", "c\n  d\n")];
        assert_eq!(of_page("p", PAGE), expected.map(|(name, text)| (name.into(), text.into())).into());
    }

    #[test]
    fn block_either_runs_or_has_a_reason() {
        let found = |not_run| problems(&of_page("p", PAGE), &["p/set-it-up/1"].into(), not_run).join("\n");
        assert_eq!(found("p/set-it-up/2 needs Docker"), "");
        assert!(found("p/set-it-up/2 ").contains("no step runs p/set-it-up/2"));
        assert!(found("p/gone/1 needs Docker").contains("no block p/gone/1"));
        assert!(found("p/set-it-up/1 needs Docker").contains("p/set-it-up/1 runs"));
    }

    #[test]
    fn steps_account_for_every_block_of_the_manual() {
        let steps = files(&root().join("deploy/rehearsal/manual/steps")).unwrap();
        let scripts: String = steps.iter().map(|step| read_text(step).unwrap()).collect();
        let calls = scripts.lines().filter_map(|line| line.trim().strip_prefix("manual "));
        let run = calls.filter_map(|call| call.split(' ').next()).collect();
        assert_eq!(account_for(&read().unwrap(), &run), Ok(()));
    }
}
