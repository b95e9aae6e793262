//! Tells the code of the product from that of its tests.

use std::fs;
use std::ops::RangeInclusive;
use std::path::Path;

/// The group of the crates that only test the product.
const TESTING: &str = "crates/testing";

/// The lines of the items that only tests compile. It relies on rustfmt, which closes a block at the indentation of
/// its beginning.
pub fn test_items(source: &str) -> Vec<RangeInclusive<usize>> {
    let (mut items, mut lines) = (Vec::new(), (1..).zip(source.lines()));
    while let Some((first, line)) = lines.next() {
        let attribute = line.trim_start();
        if attribute != "#[cfg(test)]" && !attribute.starts_with("#[cfg(all(test,") {
            continue;
        }
        let (indentation, mut is_block) = (line.strip_suffix(attribute).unwrap_or_default(), false);
        let mut is_raw_string = false;
        let last = lines.find(|(_, line)| {
            // A raw string keeps its own indentation, and may have blocks of another language.
            let (begin, end) = (line.rfind("r#\""), line.rfind("\"#"));
            is_raw_string = if begin == end { is_raw_string } else { begin > end };
            let code =
                line.strip_prefix(indentation).filter(|code| !is_raw_string && !code.starts_with([' ', '/']));
            let Some(code) = code else { return false };
            is_block |= code.ends_with('{');
            if is_block { matches!(code, "}" | "};" | "},") } else { code.ends_with([';', ',', '}']) }
        });
        items.push(first..=last.map_or(first, |(number, _)| number));
    }
    items
}

/// Whether the module of a file, or a module above it, is declared only for tests.
fn is_test_module(root: &Path, file: &Path) -> bool {
    let module = file.with_extension("");
    module.ancestors().filter_map(|module| module.parent().zip(module.file_name())).any(|(folder, name)| {
        let declaration = format!("mod {};", name.display());
        let parents = [
            folder.with_extension("rs"),
            folder.join("mod.rs"),
            folder.join("lib.rs"),
            folder.join("main.rs"),
        ];
        parents.iter().filter_map(|parent| fs::read_to_string(root.join(parent)).ok()).any(|source| {
            let items = test_items(&source);
            let mut declared = (1..).zip(source.lines()).filter(|(_, line)| line.ends_with(&declaration));
            declared.any(|(number, _)| items.iter().any(|item| *item.end() == number))
        })
    })
}

/// Whether a source file, by its path below `root`, belongs to the product.
pub fn is_product(root: &Path, file: &Path) -> bool {
    let is_of_a_crate = file.starts_with("crates") && file.iter().nth(3).is_some_and(|part| part == "src");
    (file.starts_with("src") || is_of_a_crate) && !file.starts_with(TESTING) && !is_test_module(root, file)
}
