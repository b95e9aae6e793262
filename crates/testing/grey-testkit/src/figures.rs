//! Figures for `cargo xtask bench`, which compares them with thresholds.

use std::io::Write;

/// Adds a figure to the file that `GREY_BENCH_FIGURES` names, if there is one.
pub fn note(name: &str, value: f64) {
    let Some(path) = std::env::var_os("GREY_BENCH_FIGURES") else { return };
    let mut file = std::fs::File::options().create(true).append(true).open(path).unwrap();
    writeln!(file, "{name} {value}").unwrap();
}
