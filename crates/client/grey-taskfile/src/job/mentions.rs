//! The names that the arrays of a task file use as columns. They tell a table's header from its title and its data.

use std::collections::BTreeSet;

use grey_request::{script_words, variable_of_column};

use super::braces::braced;

const VARIABLE_START: &str = "GREY_ITEM_";

#[derive(Default)]
pub struct Mentions {
    placeholders: BTreeSet<String>,
    variables: BTreeSet<String>,
}

impl Mentions {
    pub(super) fn add_command(&mut self, command: &[String]) {
        for (word, is_script) in command.iter().zip(script_words(command)) {
            // The braces in a script belong to its language.
            if is_script {
                self.add_variables(word);
            } else {
                self.add(word);
            }
        }
    }

    pub(super) fn add(&mut self, text: &str) {
        let names = braced(text).map(|(_, name)| name).filter(|name| !name.is_empty());
        self.placeholders.extend(names.map(str::to_owned));
        self.add_variables(text);
    }

    fn add_variables(&mut self, text: &str) {
        let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        self.variables.extend(words.filter(|word| word.starts_with(VARIABLE_START)).map(str::to_owned));
    }

    pub(super) fn has(&self, column: &str) -> bool {
        self.placeholders.contains(column) || self.variables.contains(&variable_of_column(column))
    }
}
