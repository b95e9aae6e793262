//! Finds the programs that a shell script calls by name. Calls through variables, paths and quoted scripts are not seen.

use std::collections::BTreeSet;

/// Words that are followed by a command.
const PREFIXES: &str =
    "! { .ci/as-root chrt do elif else env exec if setsid step sudo then timeout until while xargs";
/// Keywords and built-in commands of Bash.
const BUILT_IN: &str = "break case cd command compgen continue declare do done echo elif else esac eval exec exit export \
    false fi for if kill local mapfile printf read return set shift source test then trap true ulimit unset until wait while";
/// The ends of text that has no commands.
const OPAQUE: [(&str, &str); 4] = [("${", "}"), ("$((", "))"), ("((", "))"), ("[[ ", " ]]")];

fn is_among(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}

/// A script without comment lines, here-documents and the patterns of `case`.
fn code(script: &str) -> String {
    let (mut kept, mut lines) = (String::new(), script.lines().map(str::trim));
    while let Some(line) = lines.find(|line| !line.starts_with('#')) {
        let document = line.split_once("<<").filter(|(_, rest)| !rest.starts_with('<'));
        if let Some(end) = document.and_then(|(_, rest)| rest.split_whitespace().next()) {
            lines.find(|line| *line == end.trim_matches(['\'', '"', '-']));
        }
        let is_branch = kept.ends_with(" in\n") || kept.ends_with(";;\n");
        kept += line.split_once(')').filter(|_| is_branch).map_or(line, |(_, commands)| commands);
        kept.push('\n');
    }
    kept.replace("\\\n", " ").replace("() {", ";")
}

/// Reads `rest` up to an unmatched `)`. In the commands that it adds, `$` stands for all quoted and expanded text.
fn split(rest: &mut &str, commands: &mut Vec<String>) {
    let (mut plain, mut is_quoted) = (String::new(), false);
    let skip = |rest: &mut &str, end: &str| *rest = rest.split_once(end).map_or("", |(_, after)| after);
    while let Some(letter) = rest.chars().next() {
        if let Some((_, end)) = OPAQUE.iter().find(|(start, _)| rest.starts_with(start)) {
            skip(rest, end);
            plain.push('$');
            continue;
        }
        *rest = &rest[letter.len_utf8()..];
        match letter {
            '\\' => *rest = rest.strip_prefix(|_| true).unwrap_or_default(),
            '"' => is_quoted = !is_quoted,
            '$' if rest.starts_with('(') => {
                skip(rest, "(");
                split(rest, commands);
            }
            _ if is_quoted => {}
            '\'' => skip(rest, "'"),
            '#' if plain.ends_with(' ') => *rest = rest.trim_start_matches(|letter| letter != '\n'),
            // The elements of an array are no commands.
            '(' if plain.ends_with('=') => split(rest, &mut Vec::new()),
            '(' => split(rest, commands),
            ')' => break,
            _ => {
                plain.push(letter);
                continue;
            }
        }
        plain.push('$');
    }
    commands.extend(plain.split(['\n', ';', '|', '&']).map(str::to_owned));
}

pub fn programs(script: &str) -> BTreeSet<String> {
    let (mut commands, mut found) = (Vec::new(), BTreeSet::new());
    split(&mut code(script).as_str(), &mut commands);
    let is_setting = |word: &str| word.contains('=') || word.starts_with('-') || word.parse::<u32>().is_ok();
    for command in commands {
        for word in command.split_whitespace().filter(|word| !is_setting(word)) {
            let is_name = word.starts_with(char::is_alphabetic) && !word.contains(['$', '/']);
            if is_name && !is_among(BUILT_IN, word) && !script.contains(&format!("\n{word}() {{")) {
                found.insert(word.to_owned());
            }
            if !is_among(PREFIXES, word) {
                break;
            }
        }
    }
    found
}

#[test]
fn programs_are_found_wherever_a_command_begins_and_nowhere_else() {
    let script = r#"# no
own() { A=1 a no | b 'no; no' 2>&1; } # no's
list=(no no)
if ! sudo --quiet c "no; $(d "no") ${x:-no}" \
  no; then own; fi
e <<'END'
no
END
case $1 in
  no | never) [[ $x =~ (no|no) ]] && (cd no && f <(g)) ;;
esac
"#;
    assert_eq!(Vec::from_iter(programs(script)), ["a", "b", "c", "d", "e", "f", "g", "sudo"]);
}
