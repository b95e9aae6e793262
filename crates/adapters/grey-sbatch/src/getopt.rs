//! Command lines as `getopt_long` reads them, with joined letters and shortened names.
//!
//! A table lists options between spaces: `J,job-name=` has a letter and needs a value, and `exclusive?` may have one.
//! `users/user` are 2 names of the option `users`. A name after `!` cannot be shortened.

use grey_io::suggest::closest_match;

use crate::error::OptionError;

/// An option of a command line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Given {
    /// Its whole long name.
    pub name: &'static str,
    /// Empty if it has none.
    pub value: String,
    /// The option as the user has written it.
    pub written: String,
}

impl Given {
    pub fn is_in(&self, table: &'static str) -> bool {
        entries(table).any(|option| option.name == self.name)
    }

    pub fn invalid(&self, expected: &'static str) -> OptionError {
        OptionError::Invalid { written: self.written.clone(), expected }
    }

    pub fn unsupported(&self, advice: &'static str) -> OptionError {
        OptionError::Unsupported { written: self.written.clone(), advice }
    }
}

/// The place of the words that are no options.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Operands {
    /// The first one ends the options, because a program and its arguments follow.
    Last,
    Anywhere,
}

/// A command line.
#[derive(Debug, Default)]
pub struct Parsed {
    pub options: Vec<Given>,
    pub operands: Vec<String>,
    pub errors: Vec<OptionError>,
}

impl Parsed {
    /// The last option of a name.
    pub fn get(&self, name: &str) -> Option<&Given> {
        self.options.iter().rfind(|given| given.name == name)
    }

    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    pub fn value(&self, name: &str) -> Option<&str> {
        self.get(name).map(|given| given.value.as_str())
    }

    /// The values of all options of a name, split at their commas.
    pub fn list(&self, name: &str) -> Vec<String> {
        let values = self.options.iter().filter(|given| given.name == name);
        values.flat_map(|given| crate::values::list(&given.value)).map(str::to_owned).collect()
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Known {
    letter: Option<char>,
    pub(crate) name: &'static str,
    /// The name itself, or another one for the same option.
    spelling: &'static str,
    may_be_shortened: bool,
    takes_value: bool,
    needs_value: bool,
}

pub(crate) fn entries(table: &'static str) -> impl Iterator<Item = Known> {
    table.split_whitespace().flat_map(|entry| {
        let (letter, rest) = entry.split_once(',').unwrap_or(("", entry));
        let names = rest.trim_matches(['!', '=', '?']);
        names.split('/').map(move |spelling| Known {
            letter: letter.chars().next(),
            name: names.split('/').next().unwrap_or(names),
            spelling,
            may_be_shortened: !rest.starts_with('!'),
            takes_value: rest.ends_with(['=', '?']),
            needs_value: rest.ends_with('='),
        })
    })
}

/// The options of a table as a help shows them, such as `-J, --job-name=`.
pub fn synopses(table: &'static str) -> impl Iterator<Item = String> {
    entries(table).filter(|option| option.name == option.spelling).map(|option| {
        let letter = option.letter.map(|letter| format!("-{letter},")).unwrap_or_default();
        format!("{letter:3} --{}{}", option.name, if option.needs_value { "=" } else { "" })
    })
}

fn by_name(known: &[Known], name: &str, word: &str) -> Result<Known, OptionError> {
    let mut found: Vec<&Known> =
        known.iter().filter(|option| option.may_be_shortened && option.spelling.starts_with(name)).collect();
    found.sort_by_key(|option| option.name);
    found.dedup_by_key(|option| option.name);
    let written = word.to_owned();
    match (known.iter().find(|option| option.spelling == name), found.as_slice()) {
        (Some(option), _) | (None, &[option]) => Ok(*option),
        (None, []) => Err(OptionError::Unknown {
            written,
            similar: closest_match(name, known.iter().map(|option| option.name)),
        }),
        (None, _) => {
            Err(OptionError::Ambiguous { written, names: found.iter().map(|option| option.name).collect() })
        }
    }
}

/// The options of 1 word, each with the value that the word has for it.
fn options_of<'a>(known: &[Known], word: &'a str) -> Result<Vec<(Known, Option<&'a str>)>, OptionError> {
    if let Some(long) = word.strip_prefix("--") {
        let (name, value) = long.split_once('=').map_or((long, None), |(name, value)| (name, Some(value)));
        return match by_name(known, name, word)? {
            Known { takes_value: false, .. } if value.is_some() => {
                Err(OptionError::Invalid { written: word.to_owned(), expected: "it without a value" })
            }
            option => Ok(vec![(option, value)]),
        };
    }
    let (mut letters, mut found) = (word.strip_prefix('-').unwrap_or(word).chars(), Vec::new());
    while let Some(letter) = letters.next() {
        let option = known.iter().find(|option| option.letter == Some(letter));
        let option =
            *option.ok_or_else(|| OptionError::Unknown { written: format!("-{letter}"), similar: None })?;
        found.push((option, Some(letters.as_str()).filter(|rest| option.takes_value && !rest.is_empty())));
        if option.takes_value {
            break;
        }
    }
    Ok(found)
}

/// Reads a command line. It goes on after an error, so that the user learns of all at once.
pub fn parse(tables: &[&'static str], words: &[String], operands: Operands) -> Parsed {
    let known: Vec<Known> = tables.iter().flat_map(|table| entries(table)).collect();
    let (mut parsed, mut words) = (Parsed::default(), words.iter());
    while let Some(word) = words.next().filter(|word| *word != "--") {
        if !word.starts_with('-') || word == "-" {
            parsed.operands.push(word.clone());
            match operands {
                Operands::Last => break,
                Operands::Anywhere => continue,
            }
        }
        for (option, value) in
            options_of(&known, word).map_err(|error| parsed.errors.push(error)).unwrap_or_default()
        {
            let (value, written) = if value.is_some() || !option.needs_value {
                (value.unwrap_or_default().to_owned(), word.clone())
            } else if let Some(next) = words.next() {
                (next.clone(), format!("{word} {next}"))
            } else {
                parsed.errors.push(OptionError::MissingValue(word.clone()));
                continue;
            };
            parsed.options.push(Given { name: option.name, value, written });
        }
    }
    parsed.operands.extend(words.cloned());
    parsed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Parsed {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        parse(&["t,time= time-min= W,wait J,job-name= exclusive?"], &words, Operands::Last)
    }

    #[test]
    fn option_is_read_in_every_spelling() {
        for line in ["-J a x -t", "-Ja x -t", "-WJa x -t", "--job-name=a x -t", "--job a --exclusive x -t"] {
            let parsed = read(line);
            assert_eq!(
                (parsed.value("job-name"), parsed.operands.join(" ")),
                (Some("a"), "x -t".into()),
                "{line}"
            );
        }
        assert_eq!(read("--time 5").value("time"), Some("5"));
    }

    #[test]
    fn other_name_means_the_same_option_and_a_foreign_one_cannot_be_shortened() {
        let name = |word: &str| {
            let parsed = parse(&["users/user/uid !wait-all !update"], &[word.to_owned()], Operands::Last);
            parsed.options.first().map(|given| given.name)
        };
        assert_eq!(["--u", "--user", "--uid"].map(name), [Some("users"); 3]);
        assert_eq!(["--wait-all", "--wait"].map(name), [Some("wait-all"), None]);
    }

    #[test]
    fn all_wrong_options_are_named() {
        let errors: Vec<String> =
            read("--tim=1 --wiat -x --wait=1 -t").errors.iter().map(ToString::to_string).collect();
        let expected =
            ["--time, --time-min", "did you mean --wait?", "'-x'", "without a value", "requires an"];
        assert!(
            errors.len() == 5 && errors.iter().zip(expected).all(|(said, part)| said.contains(part)),
            "{errors:?}"
        );
    }
}
