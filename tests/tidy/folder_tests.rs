//! The rules for folders hold in the workspace, and their checker finds the faults of made-up crates.

use super::folders::{MAX_FOLDER_FILES, REGISTRIES, crowded_folders, cycles, cycles_in, read_sources};
use super::imports::Modules;
use super::root;

/// The source directories whose folders have a limited number of files.
const WITH_SMALL_FOLDERS: [&str; 8] = [
    "src",
    "crates/formats/grey-api/src",
    "crates/worker/grey-exec/src",
    "crates/hosting/grey-hosting/src",
    "crates/server/grey-http/src",
    "crates/node/grey-node/src",
    "crates/server/grey-server/src",
    "crates/worker/grey-worker/src",
];

#[test]
fn no_cycle_of_imports_passes_through_a_folder() {
    let crates = super::crates().into_iter().map(|member| format!("{}/src", member.path()));
    let sources = crates.chain(["src".to_owned()]);
    let found: Vec<String> = sources
        .flat_map(|source| {
            cycles_in(&root(), &source).into_iter().map(move |cycle| format!("{source}/{cycle}"))
        })
        .collect();
    assert!(
        found.is_empty(),
        "move the shared items into a module that imports neither side:\n{}",
        found.join("\n")
    );
}

#[test]
fn checker_finds_the_imports_of_the_server() {
    let imports = Modules::read(&read_sources(&root().join("crates/server/grey-server/src"))).imports();
    assert!(imports.iter().any(|import| import.from == ["leader", "gates"] && import.to == ["node"]));
}

#[test]
fn registries_exist_and_have_a_reason() {
    for (source, registry, reason) in REGISTRIES {
        let modules = Modules::read(&read_sources(&root().join(source)));
        assert!(
            modules.files.values().any(|module| module.join("/") == *registry),
            "{source} has no `{registry}`"
        );
        assert!(!reason.is_empty(), "`{registry}` has no reason");
    }
}

#[test]
fn folders_have_few_files() {
    for source in WITH_SMALL_FOLDERS {
        let crowded = crowded_folders(&Modules::read(&read_sources(&root().join(source))));
        assert!(
            crowded.is_empty(),
            "{source} has {crowded:?}; the limit is {MAX_FOLDER_FILES}, so group them by job"
        );
    }
}

fn made_up(files: &[(&str, &str)]) -> Modules {
    Modules::read(&files.iter().map(|(file, text)| ((*file).to_owned(), (*text).to_owned())).collect())
}

fn members(cycles: &[String]) -> Vec<&str> {
    cycles.iter().map(|cycle| cycle.lines().next().unwrap()).collect()
}

/// The cycles of a crate in which the folder `a` uses the file `b`, which has this text.
fn cycles_with(b: &str) -> Vec<String> {
    let files = [
        (
            "lib.rs",
            "mod a; mod b; mod c; pub use a::{Thing, Thing as Renamed}; pub use a::globbed::*; pub struct Root;",
        ),
        ("a/mod.rs", "pub mod inner; pub mod globbed; pub use inner::Thing;"),
        ("a/inner.rs", "use crate::b::B; pub struct Thing;"),
        ("a/globbed.rs", "pub fn spread() {}"),
        ("b.rs", b),
        ("c.rs", "pub struct C;"),
    ];
    cycles(&made_up(&files), &[], false)
}

#[test]
fn checker_finds_a_cycle_in_each_form_of_import() {
    for b in [
        "use crate::a::inner::Thing;",
        "use crate::a;",
        "use super::a::Thing;",
        "use crate::{c::C, a::{self as other}};",
        "use crate::{c::{self, C}, {a::{inner::{Thing}}},};",
        "use crate::a::*;",
        "use crate::Thing;",
        "use super::Renamed;",
        "use crate::spread;",
        "use crate::*; fn f(_: Thing) {}",
        "use crate::a::MadeByMacro;",
        "fn f() { crate::a::inner::g::<u8>() }",
        "fn f() { for _ in 0..crate::a::MAX {} }",
        "fn f() { use crate::a::Thing; }",
        "mod inline { use super::super::Thing; }",
        "macro_rules! m { () => { $crate::Thing } }",
        "#[cfg(test)] mod tests { fn f() {} } use crate::Thing;",
        "struct S { #[cfg(test)] n: u8, thing: crate::Thing }",
        "fn f<'a>(_: &'a str) -> [char; 2] { g(\"//\", r\"\\\"); ['\"', '\\''] } use crate::Thing;",
    ] {
        assert_eq!(members(&cycles_with(b)), ["a -> b -> a"], "{b}");
    }
    let report = cycles_with("use crate::Thing;").concat();
    assert!(report.contains("a/inner.rs: crate::b::B") && report.contains("b.rs: crate::Thing"), "{report}");
}

#[test]
fn checker_ignores_comments_texts_tests_and_other_crates() {
    for b in [
        "use crate::{Root, c::C};",
        "use crate::*; fn f(_: Root) {}",
        "/// See [`crate::a::Thing`].\n/* crate::a */ pub struct B;",
        "const TEXTS: [&str; 2] = [\"\\\" crate::a\", r#\"\" crate::a\"#];",
        "#[cfg(test)] mod tests { use crate::a::Thing; }",
        "#[cfg(test)] use crate::a::Thing;",
        "#[cfg(test)] impl<T, U> S<T, U> { fn f(_: crate::Thing) {} }",
        "use other::a::Thing; fn f() { other::a::g() }",
    ] {
        assert_eq!(cycles_with(b), [""; 0], "{b}");
    }
    let files = [
        ("a/mod.rs", "#[cfg(test)] mod checks;"),
        ("a/checks.rs", "use crate::b::B;"),
        ("b.rs", "use crate::a::A;"),
    ];
    assert_eq!(cycles(&made_up(&files), &[], false), [""; 0]);
}

#[test]
fn checker_allows_a_cycle_of_files_unless_the_top_is_strict() {
    let modules = made_up(&[
        ("a.rs", "use crate::b::B;"),
        ("b.rs", "use crate::a::A;"),
        ("c/x.rs", "use super::y::Y;"),
        ("c/y.rs", "use super::x::X;"),
    ]);
    assert_eq!(cycles(&modules, &[], false), [""; 0]);
    assert_eq!(members(&cycles(&modules, &[], true)), ["a -> b -> a"]);
}

#[test]
fn checker_finds_a_long_cycle_inside_of_a_folder() {
    let modules = made_up(&[
        ("top/mod.rs", "pub use self::a::A;"),
        ("top/a.rs", "mod part; pub struct A;"),
        ("top/a/part.rs", "use super::A; use super::super::b::B;"),
        ("top/b.rs", "use super::c::C;"),
        ("top/c.rs", "use super::A;"),
    ]);
    assert_eq!(members(&cycles(&modules, &[], false)), ["top/a -> b -> c -> a"]);
}

#[test]
fn checker_takes_a_file_and_its_folder_for_one_module() {
    let modules = made_up(&[("a.rs", "use self::part::P; pub struct A;"), ("a/part.rs", "use crate::a::A;")]);
    assert_eq!(cycles(&modules, &[], true), [""; 0]);
}

#[test]
fn registry_excuses_only_its_own_imports() {
    let modules = made_up(&[
        ("state.rs", "use crate::{a::A, c::C};"),
        ("a/mod.rs", "use crate::b::B;"),
        ("b/mod.rs", "use crate::a::A;"),
        ("c/mod.rs", "use crate::state::State;"),
    ]);
    assert_eq!(members(&cycles(&modules, &[], false)), ["a -> b -> a", "c -> state -> c"]);
    assert_eq!(members(&cycles(&modules, &["state"], false)), ["a -> b -> a"]);
}

#[test]
fn checker_finds_a_folder_with_one_file_too_many() {
    let folder = |name: &'static str, files: usize| {
        (0..files).map(move |number| format!("{name}/f{number}.rs")).chain([format!("{name}/mod.rs")])
    };
    let files = folder("full", MAX_FOLDER_FILES).chain(folder("full/over", MAX_FOLDER_FILES + 1));
    let modules = Modules::read(&files.map(|file| (file, String::new())).collect());
    assert_eq!(crowded_folders(&modules), [("full/over".to_owned(), MAX_FOLDER_FILES + 1)]);
}
