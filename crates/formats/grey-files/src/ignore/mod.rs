//! Ignore files, as Git reads them.

pub(crate) mod glob;

use std::borrow::Cow;
use std::fmt;
use std::rc::Rc;

use glob::Glob;
use grey_io::text;

/// The size of the largest ignore file.
pub const MAX_RULES_BYTES: u64 = 4 << 20;

/// A line of an ignore file.
#[derive(Debug)]
pub struct Rule {
    file: Rc<str>,
    line: usize,
    text: String,
    glob: Glob,
    /// Whether it begins with `!`.
    pub(crate) includes: bool,
    is_for_directories: bool,
    /// Whether it matches paths from its file's directory. Otherwise it matches names at any depth.
    is_anchored: bool,
}

impl fmt::Display for Rule {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "`{}` in {}:{}", self.text, self.file, self.line)
    }
}

/// The content of an ignore file without its byte order mark. PowerShell's `echo` writes UTF-16. Git cannot read that,
/// but its author does not want those files to be sent.
pub fn text_of_rules(bytes: &[u8]) -> Cow<'_, [u8]> {
    if text::is_utf16(bytes) {
        // One damaged line must not switch off the other rules.
        return text::for_search(bytes).into_owned().into_bytes().into();
    }
    text::without_mark(bytes).into()
}

/// A line without the spaces at its end, unless a backslash protects them.
fn trimmed(line: &[u8]) -> &[u8] {
    let (mut end, mut is_escaped) = (0, false);
    for (position, byte) in line.iter().enumerate() {
        if is_escaped || *byte != b' ' {
            end = position + 1;
        }
        is_escaped = !is_escaped && *byte == b'\\';
    }
    line.get(..end).unwrap_or(line)
}

impl Rule {
    pub(crate) fn is_in(&self, file_name: &str) -> bool {
        std::path::Path::new(&*self.file).ends_with(file_name)
    }

    /// The words by which `.greyignore` refers to this rule of Git. Only a rule of an inner `.gitignore` needs its file.
    pub(crate) fn name(&self) -> String {
        let file = std::path::Path::new(&*self.file);
        let is_inner = file.is_relative() && file.ends_with(".gitignore") && file.iter().count() > 1;
        if is_inner { format!("{}:{}", self.file.replace('\\', "/"), self.text) } else { self.text.clone() }
    }

    fn parse(line: &[u8], (file, number): (&Rc<str>, usize), ignores_case: bool) -> Option<Rule> {
        let text = trimmed(line.strip_suffix(b"\r").unwrap_or(line));
        if matches!(text, [] | [b'#', ..]) {
            return None;
        }
        let pattern = text.strip_prefix(b"!").unwrap_or(text);
        let pattern = pattern.strip_suffix(b"/").unwrap_or(pattern);
        Some(Rule {
            file: file.clone(),
            line: number,
            text: String::from_utf8_lossy(text).into_owned(),
            glob: Glob::parse(pattern.strip_prefix(b"/").unwrap_or(pattern), ignores_case)?,
            includes: text.starts_with(b"!"),
            is_for_directories: text.ends_with(b"/"),
            is_anchored: pattern.contains(&b'/'),
        })
    }
}

/// The ignore files that apply in one directory.
#[derive(Debug, Clone, Default)]
pub(crate) struct Layers {
    /// The path of the directory from the outermost one. It is empty, or ends with `/`.
    directory: Vec<u8>,
    /// Each file with the length of the path of its own directory. A later one takes precedence.
    files: Vec<(usize, Rc<[Rc<Rule>]>)>,
}

impl Layers {
    /// Adds a file whose patterns begin at this directory. `name` is for messages.
    pub(crate) fn add(&mut self, name: &str, content: &[u8], ignores_case: bool) {
        let (name, text) = (Rc::from(name), text_of_rules(content));
        let lines = text.split(|byte| *byte == b'\n').zip(1..);
        let rules = lines.filter_map(|(line, number)| Rule::parse(line, (&name, number), ignores_case));
        self.files.push((self.directory.len(), rules.map(Rc::new).collect()));
    }

    /// The rest of each line that begins with `prefix`.
    pub(crate) fn lines_after(&self, prefix: &str) -> impl Iterator<Item = &str> {
        let rules = self.files.iter().flat_map(|(_, rules)| rules.iter());
        rules.filter_map(move |rule| rule.text.strip_prefix(prefix))
    }

    /// The path of an entry of the directory.
    pub(crate) fn path_of(&self, name: &[u8]) -> Vec<u8> {
        [&self.directory, name].concat()
    }

    pub(crate) fn below(&self, name: &[u8]) -> Layers {
        Layers { directory: [&self.directory, name, b"/"].concat(), files: self.files.clone() }
    }

    /// All rules, the strongest first, each with the part of a path that it sees.
    fn rules<'a>(&'a self, path: &'a [u8]) -> impl Iterator<Item = (&'a Rc<Rule>, &'a [u8])> {
        self.files.iter().rev().flat_map(move |(start, rules)| {
            let path = path.get(*start..).unwrap_or_default();
            rules.iter().rev().map(move |rule| (rule, path))
        })
    }

    /// The rule that decides about an entry of the directory.
    pub(crate) fn rule_for(&self, name: &[u8], is_directory: bool) -> Option<Rc<Rule>> {
        let whole = self.path_of(name);
        let mut rules = self.rules(&whole).filter(|(rule, _)| is_directory || !rule.is_for_directories);
        let found = rules.find(|(rule, path)| rule.glob.matches(if rule.is_anchored { path } else { name }));
        found.map(|(rule, _)| rule.clone())
    }

    /// Whether a rule with `!` can match anything below the directory.
    pub(crate) fn may_include(&self) -> bool {
        let mut including = self.rules(&self.directory).filter(|(rule, _)| rule.includes);
        including.any(|(rule, path)| !rule.is_anchored || rule.glob.may_match_below(path))
    }

    /// The directory's path from the outermost one. It is empty, or ends with `/`.
    pub(crate) fn directory(&self) -> &[u8] {
        &self.directory
    }
}
