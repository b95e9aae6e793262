//! The expression of `--constraint`, as alternative sets of labels.

use std::collections::BTreeMap;

use crate::error::OptionError;
use crate::getopt::Given;

/// The most alternatives of a task.
const MAX_ALTERNATIVES: usize = 64;

type Alternatives = Vec<BTreeMap<String, String>>;

/// The features that the nodes of a job need. The feature `ssd` is the label `ssd=true`.
#[derive(Debug, Clone, Default)]
pub struct Features {
    /// A node needs all labels of 1 of these sets, if there are any.
    pub alternatives: Alternatives,
    /// Whether all nodes need the same set, as with `[a|b]`.
    pub must_match: bool,
}

impl Features {
    pub(crate) fn of(given: &Given) -> Result<Features, OptionError> {
        let inside = given.value.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let text = inside.unwrap_or(&given.value);
        if text.contains(['*', '[', ']']) {
            return Err(given.unsupported("all nodes of a job are alike; write a&b, a|b, (a|b)&c or [a|b]"));
        }
        let alternatives = if text.is_empty() { Some(Vec::new()) } else { expression(text) };
        let alternatives = alternatives.ok_or_else(|| {
            given.invalid("features as in (a|b)&c, which expand to between 1 and 64 alternatives")
        })?;
        Ok(Features { alternatives, must_match: inside.is_some() })
    }
}

/// As in Slurm, operators apply from left to right, and parentheses do not nest.
fn expression(mut text: &str) -> Option<Alternatives> {
    let (mut sets, mut operator) = (Alternatives::new(), "|");
    loop {
        let (next, rest) = operand(text)?;
        match operator {
            "|" => sets.extend(next),
            "&" | "," => sets = both(&sets, &next),
            _ => return None,
        }
        if !(1..=MAX_ALTERNATIVES).contains(&sets.len()) {
            return None;
        }
        if rest.is_empty() {
            return Some(sets);
        }
        (operator, text) = rest.split_at_checked(1)?;
    }
}

/// The first operand of a text, and the rest.
fn operand(text: &str) -> Option<(Alternatives, &str)> {
    if let Some(open) = text.strip_prefix('(') {
        let (inside, rest) = open.split_once(')')?;
        return Some((expression(inside)?, rest));
    }
    let (feature, rest) = text.split_at(text.find(['|', '&', ',', '(', ')']).unwrap_or(text.len()));
    let (key, value) = feature.split_once('=').unwrap_or((feature, "true"));
    (!key.is_empty()).then(|| (vec![BTreeMap::from([(key.to_owned(), value.to_owned())])], rest))
}

/// Joins each pair of sets, unless it would give a label 2 values.
fn both(left: &Alternatives, right: &Alternatives) -> Alternatives {
    let pairs = left.iter().flat_map(|one| right.iter().map(move |other| (one, other)));
    pairs
        .filter(|(one, other)| one.iter().all(|(key, value)| other.get(key).is_none_or(|own| own == value)))
        .map(|(one, other)| one.clone().into_iter().chain(other.clone()).collect())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operators_apply_from_left_to_right() {
        let read = |text| {
            let sets = expression(text).unwrap_or_default().into_iter();
            sets.map(|set| set.into_keys().collect()).collect::<Vec<String>>().join(" ")
        };
        assert_eq!(
            ["a,b", "a|b&c", "a|(b&c)", "(a|b)&(c|d)"].map(read),
            ["ab", "ac bc", "a bc", "ac ad bc bd"]
        );
        assert_eq!(["a|", "((a))", "(a)b", "a)", "k=1&k=2"].map(read), [""; 5]);
    }
}
