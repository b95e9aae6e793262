//! The items of arrays, as users read them.

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

/// The members of a JSON object, in their order.
struct Members(Vec<(String, serde_json::Value)>);

impl<'de> Visitor<'de> for Members {
    type Value = Members;

    fn expecting(&self, formatter: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut members: A) -> Result<Members, A::Error> {
        while let Some(member) = members.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}

impl<'de> Deserialize<'de> for Members {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Members, D::Error> {
        deserializer.deserialize_map(Members(Vec::new()))
    }
}

/// The columns of an item that is a row of a table.
pub fn columns_of(item: &str) -> Option<Vec<(String, String)>> {
    let Members(members) = serde_json::from_str(item).ok()?;
    let text = |value: serde_json::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    Some(members.into_iter().map(|(name, value)| (name, text(value))).collect())
}

/// An item as text. A row of a table reads `rule=left,steps=10`.
pub fn label(item: &str) -> String {
    match columns_of(item) {
        Some(columns) => {
            Vec::from_iter(columns.iter().map(|(name, value)| format!("{name}={value}"))).join(",")
        }
        None => item.to_owned(),
    }
}
