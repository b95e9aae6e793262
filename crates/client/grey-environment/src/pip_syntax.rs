//! The syntax of pip's requirements files.

/// The lines without comments and continuations.
pub(crate) fn lines(text: &str) -> Vec<String> {
    let words = |line: &str| {
        line.split_whitespace().take_while(|word| !word.starts_with('#')).collect::<Vec<_>>().join(" ")
    };
    let joined = text.lines().map(|line| words(line) + "\n").collect::<String>().replace("\\\n", " ");
    joined.lines().map(words).filter(|line| !line.is_empty()).collect()
}

/// The option of a line, which is empty for a requirement, and its value.
pub(crate) fn split_option(line: &str) -> (&str, &str) {
    let (option, value) = match line.as_bytes() {
        [b'-', b'-', ..] => line.split_once([' ', '=']).unwrap_or((line, "")),
        [b'-', ..] => line.split_at_checked(2).unwrap_or((line, "")),
        _ => ("", line),
    };
    (option, value.trim_matches([' ', '=', '"', '\'']))
}

/// Whether a file has a package.
pub(crate) fn is_archive(name: &str) -> bool {
    [".whl", ".tar.gz", ".tar.bz2", ".zip", ".conda"].iter().any(|ending| name.ends_with(ending))
}
