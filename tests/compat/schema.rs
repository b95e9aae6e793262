//! Whether a JSON schema still has everything that an earlier one had.

use std::cell::RefCell;
use std::collections::BTreeSet;

use serde_json::Value;

/// Who writes what a schema describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Use {
    /// The user: nothing that was valid may be refused.
    Taken,
    /// Grey: nothing that a user reads may be missing.
    Given,
}

/// A document whose schemas refer to one another.
pub struct Document<'a> {
    whole: &'a Value,
    /// References that were compared already, or are being compared.
    compared: RefCell<BTreeSet<String>>,
}

impl<'a> Document<'a> {
    pub fn new(whole: &'a Value) -> Document<'a> {
        Document { whole, compared: RefCell::default() }
    }

    fn resolve(&self, schema: &'a Value) -> &'a Value {
        let Some(reference) = schema["$ref"].as_str() else { return schema };
        let found = self.whole.pointer(reference.trim_start_matches('#'));
        found.unwrap_or_else(|| panic!("{reference} leads nowhere"))
    }

    /// The types of a schema and of its choices; none if it takes everything.
    fn types(&self, schema: &'a Value) -> BTreeSet<&'a str> {
        let choices = schema["oneOf"].as_array().into_iter().flatten();
        let of_choices = choices.flat_map(|choice| words(&self.resolve(choice)["type"]));
        words(&schema["type"]).into_iter().chain(of_choices).collect()
    }

    /// A schema, and those that it is put together from.
    fn parts(&self, schema: &'a Value) -> Vec<&'a Value> {
        let schema = self.resolve(schema);
        let others = schema["allOf"].as_array().into_iter().flatten().flat_map(|part| self.parts(part));
        std::iter::once(schema).chain(others).collect()
    }

    /// Fails with the place of the first thing that `then` has and `now`, a schema of this document, has not.
    pub fn assert_covers(
        &self,
        earlier: &Document<'a>,
        now: &'a Value,
        then: &'a Value,
        usage: Use,
        place: &str,
    ) {
        if let Some(reference) = then["$ref"].as_str()
            && !self.compared.borrow_mut().insert(format!("{usage:?} {reference} {}", now["$ref"]))
        {
            return;
        }
        let (now, then) = (self.resolve(now), earlier.resolve(then));
        assert!(now.is_object(), "{place} is gone");
        if let Some(choices) = then["oneOf"].as_array() {
            let present =
                now["oneOf"].as_array().map_or_else(|| vec![now], |choices| choices.iter().collect());
            for choice in choices.iter().filter(|choice| choice["type"] != "null") {
                let same = present.iter().find(|other| alike(self.resolve(other), earlier.resolve(choice)));
                let same = same.unwrap_or_else(|| panic!("{place}: {choice} is gone"));
                self.assert_covers(earlier, same, choice, usage, place);
            }
            return;
        }
        let (types_now, types_then) = (self.types(now), words(&then["type"]));
        assert!(
            types_now.is_empty() || types_then.is_subset(&types_now),
            "{place}: {types_then:?}, {types_now:?}"
        );
        // Where there are more kinds of values than before, one of them covers the earlier ones.
        let mut choices = now["oneOf"].as_array().into_iter().flatten().map(|choice| self.resolve(choice));
        let now = choices.find(|choice| choice["type"] != "null" && alike(choice, then)).unwrap_or(now);
        if !now["enum"].is_null() {
            let now = words(&now["enum"]);
            let then = words(&then["enum"]);
            assert!(usage == Use::Given || !then.is_empty(), "{place} took any text");
            assert!(then.is_subset(&now), "{place}: {then:?}, {now:?}");
        }
        let (parts_now, parts_then) = (self.parts(now), earlier.parts(then));
        let needed = |parts: &[&'a Value]| parts.iter().flat_map(|part| words(&part["required"])).collect();
        let (needed_now, needed_then): (BTreeSet<&str>, BTreeSet<&str>) =
            (needed(&parts_now), needed(&parts_then));
        match usage {
            Use::Taken => assert!(needed_now.is_subset(&needed_then), "{place} needs {needed_now:?}"),
            Use::Given => assert!(needed_then.is_subset(&needed_now), "{place} always had {needed_then:?}"),
        }
        for (name, field) in parts_then.iter().filter_map(|part| part["properties"].as_object()).flatten() {
            let place = format!("{place}.{name}");
            let same = parts_now.iter().find_map(|part| part["properties"].get(name));
            let same = same.unwrap_or_else(|| panic!("{place} is gone"));
            self.assert_covers(earlier, same, field, usage, &place);
        }
        for part in ["items", "additionalProperties"] {
            if then[part].is_object() && !now[part].is_null() {
                self.assert_covers(earlier, &now[part], &then[part], usage, &format!("{place}.{part}"));
            }
        }
    }
}

/// Whether two choices of one place stand for the same: by a field that they have in common, or by their type.
fn alike(now: &Value, then: &Value) -> bool {
    match (now["properties"].as_object(), then["properties"].as_object()) {
        (Some(now), Some(then)) => then.keys().any(|name| now.contains_key(name)),
        _ => words(&then["type"]).iter().all(|kind| *kind == "null" || words(&now["type"]).contains(kind)),
    }
}

fn words(value: &Value) -> BTreeSet<&str> {
    match value {
        Value::Array(several) => several.iter().filter_map(Value::as_str).collect(),
        one => one.as_str().into_iter().collect(),
    }
}
