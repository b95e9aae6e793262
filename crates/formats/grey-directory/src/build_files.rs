//! The programs that decide by the modification times of files, and the files that describe their work.

const PROGRAMS: [&str; 6] = ["make", "gmake", "bmake", "ninja", "samu", "snakemake"];
const NAMES: [&str; 3] = ["makefile", "gnumakefile", "snakefile"];
const EXTENSIONS: [&str; 5] = ["mk", "mak", "make", "smk", "ninja"];

fn last_part(path: &[u8], separator: u8) -> &[u8] {
    path.rsplit(|byte| *byte == separator).next().unwrap_or(path)
}

fn is_among(word: &[u8], known: &[&str]) -> bool {
    known.iter().any(|one| one.as_bytes().eq_ignore_ascii_case(word))
}

pub fn is_build_program(path: &[u8]) -> bool {
    is_among(last_part(path, b'/'), &PROGRAMS)
}

pub fn is_build_file(path: &[u8]) -> bool {
    let name = last_part(path, b'/');
    is_among(name, &NAMES) || (name.contains(&b'.') && is_among(last_part(name, b'.'), &EXTENSIONS))
}
