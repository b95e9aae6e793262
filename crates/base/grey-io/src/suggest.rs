//! Suggestions for unknown names.

/// How many letters may be wrong, and at most half of those of the given name.
const MAX_DISTANCE: usize = 3;
/// Longer names are not compared: the work is the product of both lengths.
const MAX_COMPARED_BYTES: usize = 256;

/// The known name that is nearest to a given one, if any is near.
pub fn closest_match<'a>(given: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    if given.len() > MAX_COMPARED_BYTES {
        return None;
    }
    let compared = known.into_iter().filter(|name| !name.is_empty() && name.len() <= MAX_COMPARED_BYTES);
    let closest_match = compared.map(|name| (strsim::levenshtein(given, name), name)).min();
    let may_differ = MAX_DISTANCE.min(given.chars().count().div_ceil(2));
    closest_match.filter(|(distance, _)| *distance <= may_differ).map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closest_match_ignores_distant_names() {
        assert_eq!(closest_match("limt", ["before", "limit", "tenant"]), Some("limit"));
        assert_eq!(closest_match("colour", ["before", "limit", ""]), None);
        assert_eq!(closest_match("run", ["count", "name", "cpu"]), None);
        assert_eq!(closest_match(&"x".repeat(10_000), ["x"]), None);
    }
}
