//! The JSON Schema of task files, for editors.

use std::collections::BTreeMap;

use grey_request::limits;
use serde_json::{Map, Value as Json, json};

use super::shape::{Shape, Table};
use super::tables::JOB;

/// The JSON Schema (draft 2020-12) of a task file.
pub fn schema() -> Json {
    let mut definitions = BTreeMap::new();
    let mut whole = table(&JOB, &mut definitions);
    add(
        &mut whole,
        json!({
            "$schema": "https://json-schema.org/draft/2020-12/schema",
            "title": "Grey task file",
            "$defs": definitions,
        }),
    );
    whole
}

/// Adds keywords to a schema.
fn add(schema: &mut Json, keywords: Json) {
    if let (Some(schema), Json::Object(keywords)) = (schema.as_object_mut(), keywords) {
        schema.extend(keywords);
    }
}

/// Whether a key is there and not null.
fn given(name: &str) -> Json {
    json!({ "required": [name], "properties": { name: { "not": { "type": "null" } } } })
}

/// A table's schema. Those of the tables in it become definitions.
fn table(table: &'static Table, definitions: &mut BTreeMap<&'static str, Json>) -> Json {
    let mut properties = Map::new();
    for field in table.fields() {
        let is_required = table.required.contains(&field.name);
        let mut property = shape(&field.shape, !is_required, definitions);
        add(&mut property, json!({ "description": field.about }));
        properties.insert(field.name.to_owned(), property);
    }
    let types = Shape::Table(table).types();
    let types = if table.may_be_null { [types, vec!["null"]].concat() } else { types };
    let mut found = match table.short() {
        Some(field) => keywords(&field.shape, definitions),
        None => json!({}),
    };
    add(
        &mut found,
        json!({
            "type": one_or_all(types),
            "description": table.about,
            "properties": properties,
            "additionalProperties": false,
        }),
    );
    if !table.required.is_empty() {
        add(&mut found, json!({ "required": table.required }));
    }
    let all_given = |names: &[&str]| names.iter().map(|name| given(name)).collect::<Vec<Json>>();
    let rule = match (table.one_of, table.exclusive) {
        ([], []) => None,
        (names @ [_, ..], _) => Some(json!({ "oneOf": all_given(names) })),
        (_, names) => Some(json!({ "not": { "allOf": all_given(names) } })),
    };
    if let Some(rule) = rule {
        add(&mut found, json!({ "if": { "type": "object" }, "then": rule }));
    }
    if let Some(further) = table.schema {
        add(&mut found, further());
    }
    found
}

fn one_or_all(types: Vec<&str>) -> Json {
    match types.as_slice() {
        [one] => json!(one),
        _ => json!(types),
    }
}

fn shape(of: &'static Shape, may_be_null: bool, definitions: &mut BTreeMap<&'static str, Json>) -> Json {
    if let Shape::Table(inner) = of {
        if !definitions.contains_key(inner.name) {
            let definition = table(inner, definitions);
            definitions.insert(inner.name, definition);
        }
        return json!({ "$ref": format!("#/$defs/{}", inner.name) });
    }
    let types = if may_be_null { [of.types(), vec!["null"]].concat() } else { of.types() };
    let mut schema = keywords(of, definitions);
    add(&mut schema, json!({ "type": one_or_all(types) }));
    schema
}

/// The keywords of a shape without its types.
fn keywords(of: &'static Shape, definitions: &mut BTreeMap<&'static str, Json>) -> Json {
    match of {
        Shape::Text(rule) => (rule.schema)(),
        // In `allOf`, a key without a value may be null beside the words.
        Shape::Word(words) => {
            let words = words.iter().map(|word| json!(word)).chain([Json::Null]);
            json!({ "allOf": [{ "enum": words.collect::<Vec<Json>>() }] })
        }
        Shape::Whole(from, to) => {
            json!({ "minimum": from, "maximum": to, "pattern": number_pattern(*from, *to) })
        }
        Shape::Amount(amount) => {
            let never = if amount.from > 0 { "^[^1-9]*$" } else { "^[^0-9]*$" };
            let never = amount.except.map_or(never.to_owned(), |except| format!("{never}|{except}"));
            let mut schema =
                json!({ "pattern": amount.pattern, "not": { "type": "string", "pattern": never } });
            if amount.may_be_number {
                add(&mut schema, json!({ "minimum": amount.from }));
            }
            schema
        }
        Shape::Command => {
            let word = shape(&super::options::WORD, false, definitions);
            let mut program = word.clone();
            add(&mut program, json!({ "minLength": 1 }));
            json!({ "maxItems": limits::COMMAND_WORDS, "prefixItems": [program], "items": word, "pattern": r"\S" })
        }
        Shape::List(of, from, to) => {
            let item = shape(of, false, definitions);
            let mut schema =
                json!({ "maxItems": to, "items": item, "if": { "type": of.types() }, "then": item });
            if *from > 0 {
                add(&mut schema, json!({ "minItems": from }));
            }
            schema
        }
        Shape::Map(key, value, most) => json!({
            "maxProperties": most,
            "propertyNames": (key.schema)(),
            "additionalProperties": shape(value, false, definitions),
        }),
        Shape::Switch(words) => {
            let words = words.iter().map(|word| json!(word)).chain([Json::Null, json!(true), json!(false)]);
            json!({ "allOf": [{ "enum": words.collect::<Vec<Json>>() }] })
        }
        Shape::Grid => json!({
            "minProperties": 1,
            "additionalProperties": { "type": ["array", "string", "number", "boolean"] },
        }),
        Shape::Flag | Shape::Items | Shape::Table(_) => json!({}),
    }
}

/// A pattern for the whole numbers from `from`, which is 0 or 1, to `to`: a YAML file may have them in quotes.
fn number_pattern(from: u64, to: u64) -> String {
    let largest = to.to_string();
    let mut choices = vec![largest.clone()];
    if from == 0 {
        choices.push("0".to_owned());
    }
    if largest.len() > 1 {
        choices.push(format!("[1-9][0-9]{{0,{}}}", largest.len() - 2));
    }
    for (position, digit) in largest.bytes().enumerate() {
        let least = if position == 0 { b'1' } else { b'0' };
        if digit > least {
            let (same, rest) = (largest.get(..position).unwrap_or_default(), largest.len() - position - 1);
            choices.push(format!("{same}[{}-{}][0-9]{{{rest}}}", char::from(least), char::from(digit - 1)));
        }
    }
    format!("^\\s*\\+?({})\\s*$", choices.join("|"))
}
