//! Lists of hosts, such as `gpu[01-03,7],login`.

/// The most names that a list stands for.
const MAX_HOSTS: usize = 65_536;
/// The longest name of a host.
const MAX_NAME_BYTES: usize = 255;

/// The numbers of `01-03,7`.
fn numbers(ranges: &str) -> Option<Vec<String>> {
    let mut all = Vec::new();
    for range in ranges.split(',').map(str::trim) {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (width, numbers) = (first.len().min(32), first.parse::<u32>().ok()?..=last.parse().ok()?);
        if numbers.is_empty() || all.len() + numbers.clone().count() > MAX_HOSTS {
            return None;
        }
        all.extend(numbers.map(|number| format!("{number:0width$}")));
    }
    Some(all)
}

/// The names of an entry such as `rack[1-2]n[1-4]`.
fn expand(entry: &str) -> Option<Vec<String>> {
    let mut parts = entry.split('[');
    let mut names = vec![parts.next().filter(|start| !start.contains(']'))?.to_owned()];
    for part in parts {
        let (ranges, after) = part.split_once(']')?;
        let numbers = numbers(ranges)?;
        if names.len() * numbers.len() > MAX_HOSTS || names.last()?.len() + after.len() > MAX_NAME_BYTES {
            return None;
        }
        let longer =
            names.iter().flat_map(|name| numbers.iter().map(move |number| format!("{name}{number}{after}")));
        names = longer.collect();
    }
    Some(names)
}

/// The names of a list, in its order.
pub fn hosts(text: &str) -> Option<Vec<String>> {
    let (mut names, mut is_inside) = (Vec::new(), false);
    let entries = text.split(|letter: char| {
        is_inside = letter == '[' || (is_inside && letter != ']');
        (letter == ',' || letter.is_whitespace()) && !is_inside
    });
    for entry in entries.filter(|entry| !entry.is_empty()) {
        names.extend(expand(entry)?);
        if names.len() > MAX_HOSTS {
            return None;
        }
    }
    Some(names)
}

/// The start of a name and the number at its end. Sorted by this, `n2` comes before `n10`.
pub fn host_order(name: &str) -> (&str, Option<u32>) {
    let (start, digits) = name.split_at(name.trim_end_matches(|last: char| last.is_ascii_digit()).len());
    // Open MPI cannot read a range without a start, and takes the dots of an address for those of a domain.
    let has_range = !start.is_empty() && !start.contains(['.', ':']) && digits.len() < 10;
    digits.parse().ok().filter(|_| has_range).map_or((name, None), |number| (start, Some(number)))
}

/// The list for these names, in their order.
pub fn host_list(names: &[impl AsRef<str>]) -> String {
    let parts: Vec<(&str, &str, Option<u32>)> = names
        .iter()
        .map(|name| {
            let (start, number) = host_order(name.as_ref());
            (start, name.as_ref().strip_prefix(start).unwrap_or_default(), number)
        })
        .collect();
    let entries = parts.chunk_by(|one, next| one.0 == next.0 && one.2.and(next.2).is_some()).map(|group| {
        let runs = group.chunk_by(|(_, digits, number), (_, next, _)| {
            number.is_some_and(|number| *next == format!("{:01$}", number + 1, digits.len()))
        });
        let ranges = runs.map(|run| match run {
            [first, .., last] => format!("{}-{}", first.1, last.1),
            _ => run.iter().map(|only| only.1).collect(),
        });
        let (start, ranges) =
            (group.first().map_or("", |first| first.0), ranges.collect::<Vec<_>>().join(","));
        if group.len() > 1 { format!("{start}[{ranges}]") } else { format!("{start}{ranges}") }
    });
    entries.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn lists_are_read_and_written_as_by_scontrol() {
        assert_eq!(hosts("a[08-10,2]x,b").unwrap(), ["a08x", "a09x", "a10x", "a2x", "b"]);
        assert_eq!(hosts("a[1-2]b[1-2] c").unwrap(), ["a1b1", "a1b2", "a2b1", "a2b2", "c"]);
        assert_eq!(["a[0-4000000000]", "a[1-999][1-999]", "a[1", "a1]"].map(hosts), [const { None }; 4]);
        let names = hosts("n3,n1,n2,n2,a09,a10,a9,b,c1x,c2x,n9,n10").unwrap();
        assert_eq!(host_list(&names), "n[3,1-2,2],a[09-10,9],b,c1x,c2x,n[9-10]");
    }

    proptest! {
        #[test]
        fn written_list_has_the_same_names(names in prop::collection::vec("[ab][0189]{0,3}", 0..20)) {
            prop_assert_eq!(hosts(&host_list(&names)), Some(names));
        }
    }
}
