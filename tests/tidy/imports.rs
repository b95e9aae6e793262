//! The imports between the modules of one crate, read from its source text.
//!
//! A name counts as an import of the module that defines it, and of each module that passes it on. Comments, string
//! literals and items under `#[cfg(test)]` do not count.

use std::collections::{BTreeMap, BTreeSet};

/// The names that lead from the root of a crate to a module.
pub type ModulePath = Vec<String>;

/// Rust files by their path below a source directory, such as `http/mod.rs`, with their text.
pub type Sources = BTreeMap<String, String>;

/// One use of another module.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Import {
    pub from: ModulePath,
    pub to: ModulePath,
    /// The file, and the path as it is written there.
    pub place: String,
}

/// The names in one module, which is a file or a block.
#[derive(Default)]
struct Scope {
    file: String,
    defined: BTreeSet<String>,
    /// The names that `use` binds, with their paths.
    bound: Vec<(String, Vec<String>)>,
    globs: Vec<Vec<String>>,
    /// The paths in its code.
    mentioned: BTreeSet<Vec<String>>,
}

/// The modules of a crate, without those of tests.
#[derive(Default)]
pub struct Modules {
    scopes: BTreeMap<ModulePath, Scope>,
    /// The module of each file.
    pub files: BTreeMap<String, ModulePath>,
    of_tests: Vec<ModulePath>,
}

const DEFINING_WORDS: [&str; 7] = ["const", "enum", "fn", "static", "struct", "trait", "type"];

fn is_word(token: &str) -> bool {
    token.starts_with(|letter: char| letter.is_alphanumeric() || letter == '_')
}

/// The length of the comment or literal with which a text begins.
fn ignored_length(text: &str) -> Option<usize> {
    let until =
        |from: usize, end: &str| text[from..].find(end).map_or(text.len(), |at| from + at + end.len());
    if text.starts_with("//") {
        return Some(until(2, "\n"));
    }
    if text.starts_with("/*") {
        return Some(until(2, "*/"));
    }
    if let Some(raw) = ["r", "br", "cr"].iter().find_map(|prefix| text.strip_prefix(prefix)) {
        let hashes = raw.len() - raw.trim_start_matches('#').len();
        let opened = raw[hashes..].strip_prefix('"')?;
        return Some(until(text.len() - opened.len(), &format!("\"{}", "#".repeat(hashes))));
    }
    let mut letters = text.char_indices();
    let quote = letters.next().map(|(_, letter)| letter).filter(|letter| ['"', '\''].contains(letter))?;
    let is_lifetime = quote == '\'' && !text.starts_with("'\\") && text.chars().nth(2) != Some('\'');
    if is_lifetime {
        return None;
    }
    while let Some((at, letter)) = letters.next() {
        if letter == '\\' {
            letters.next();
        } else if letter == quote {
            return Some(at + 1);
        }
    }
    Some(text.len())
}

/// Words, `::` and single signs.
fn tokens(mut text: &str) -> Vec<&str> {
    let mut found = Vec::new();
    loop {
        text = text.trim_start();
        let Some(first) = text.chars().next() else { return found };
        if let Some(length) = ignored_length(text) {
            text = &text[length..];
            continue;
        }
        let length = if is_word(text) {
            text.find(|letter: char| !letter.is_alphanumeric() && letter != '_').unwrap_or(text.len())
        } else if text.starts_with("::") {
            2
        } else {
            first.len_utf8()
        };
        found.push(&text[..length]);
        text = &text[length..];
    }
}

/// The number of tokens of the first item, field or statement.
fn item_length(tokens: &[&str]) -> usize {
    let (mut depth, mut is_item) = (0, false);
    for (at, token) in tokens.iter().enumerate() {
        match *token {
            "{" | "(" | "[" => depth += 1,
            "}" | ")" | "]" if depth == 0 => return at,
            "}" if depth == 1 => return at + 1,
            "}" | ")" | "]" => depth -= 1,
            ";" if depth == 0 => return at + 1,
            // The commas of an item's generics do not end it.
            "," if depth == 0 && !is_item => return at + 1,
            word => is_item |= word == "impl" || DEFINING_WORDS.contains(&word),
        }
    }
    tokens.len()
}

fn joined(path: &[String], name: &str) -> Vec<String> {
    [path, &[name.to_owned()]].concat()
}

impl Scope {
    /// Reads the tree of a `use`, whose enclosing lists have given `prefix`.
    fn read_use(&mut self, prefix: &[String], tree: &[&str]) {
        match tree {
            ["::", rest @ ..] => self.read_use(prefix, rest),
            ["{", list @ .., "}"] => {
                let mut depth = 0;
                let ends_entry = |token: &&str| {
                    depth += i32::from(*token == "{") - i32::from(*token == "}");
                    depth == 0 && *token == ","
                };
                for entry in list.split(ends_entry).filter(|entry| !entry.is_empty()) {
                    self.read_use(prefix, entry);
                }
            }
            ["*"] => self.globs.push(prefix.to_vec()),
            ["as", name] => self.bound.push(((*name).to_owned(), prefix.to_vec())),
            ["self", rest @ ..] if !prefix.is_empty() => self.read_use(prefix, rest),
            [name, rest @ ..] => self.read_use(&joined(prefix, name), rest),
            [] => self.bound.extend(prefix.last().map(|name| (name.clone(), prefix.to_vec()))),
        }
    }
}

impl Modules {
    pub fn read(sources: &Sources) -> Modules {
        let mut modules = Modules::default();
        for (file, text) in sources {
            let mut path: ModulePath = file.trim_end_matches(".rs").split('/').map(str::to_owned).collect();
            if file.ends_with("/mod.rs") || ["lib.rs", "main.rs", "mod.rs"].contains(&file.as_str()) {
                path.pop();
            }
            // A folder whose files are chosen by `#[path]` has no file of its own.
            for length in 0..path.len() {
                modules.scopes.entry(path[..length].to_vec()).or_default();
            }
            modules.read_module(file, &path, &tokens(text));
            modules.files.insert(file.clone(), path);
        }
        let is_of_tests = |path: &ModulePath| modules.of_tests.iter().any(|tests| path.starts_with(tests));
        modules.scopes.retain(|path, _| !is_of_tests(path));
        modules.files.retain(|_, path| !is_of_tests(path));
        modules
    }

    fn read_module(&mut self, file: &str, path: &[String], mut rest: &[&str]) {
        let mut scope = self.scopes.remove(path).unwrap_or_default();
        file.clone_into(&mut scope.file);
        let (mut previous, mut depth) = ("", 0);
        while let Some(first) = rest.first() {
            let length = match rest {
                ["#", "[", "cfg", "(", "test", ")", "]", ..]
                | ["#", "[", "cfg", "(", "all", "(", "test", ",", ..] => {
                    let length = item_length(rest);
                    if let [.., "mod", name, ";"] = rest[..length] {
                        self.of_tests.push(joined(path, name));
                    }
                    length
                }
                ["mod", name, "{", ..] => {
                    let length = item_length(rest);
                    self.read_module(file, &joined(path, name), &rest[3..length - 1]);
                    length
                }
                ["use", next, ..] if *next != "<" => {
                    let length = rest.iter().position(|token| *token == ";").unwrap_or(rest.len());
                    scope.read_use(&[], &rest[1..length]);
                    length
                }
                [word, ..] if is_word(word) && !["::", "."].contains(&previous) => {
                    let further =
                        rest[1..].chunks(2).take_while(|pair| matches!(pair, ["::", name] if is_word(name)));
                    let mentioned: Vec<String> =
                        [*word].into_iter().chain(further.map(|pair| pair[1])).map(str::to_owned).collect();
                    if DEFINING_WORDS.contains(&previous) {
                        scope.defined.extend((depth == 0).then(|| (*word).to_owned()));
                    } else if mentioned.len() > 1
                        || word.starts_with(char::is_uppercase)
                        || rest.get(1) == Some(&"(")
                    {
                        scope.mentioned.insert(mentioned);
                    }
                    1
                }
                _ => {
                    depth += i32::from(*first == "{") - i32::from(*first == "}");
                    1
                }
            };
            // The dots of a range are no access to a field.
            previous = if previous == "." && *first == "." { ".." } else { rest[length - 1] };
            rest = &rest[length..];
        }
        self.scopes.insert(path.to_vec(), scope);
    }

    pub fn imports(&self) -> BTreeSet<Import> {
        let mut found = BTreeSet::new();
        for (from, scope) in &self.scopes {
            let used = scope.bound.iter().map(|(_, path)| path).chain(&scope.globs);
            for path in used.chain(&scope.mentioned) {
                let mut search = Search { modules: self, reached: BTreeSet::new(), open: Vec::new() };
                let named = search.follow(from, path, false);
                let place = format!("{}: {}", scope.file, path.join("::"));
                let import = |to: ModulePath| Import { from: from.clone(), to, place: place.clone() };
                found.extend(search.reached.into_iter().chain(named).filter(|to| to != from).map(import));
            }
        }
        found
    }
}

/// The resolution of one path.
struct Search<'a> {
    modules: &'a Modules,
    /// The modules that define the name or pass it on.
    reached: BTreeSet<ModulePath>,
    /// The lookups in progress. Globs can lead in a circle.
    open: Vec<(ModulePath, String)>,
}

/// The meaning of a name in a module.
enum Meaning {
    Module(ModulePath),
    Item,
    Unknown,
}

impl Search<'_> {
    /// Follows a path as it is written in `from`. Returns the module that the whole path names, if it names one.
    fn follow(&mut self, from: &[String], path: &[String], goes_on: bool) -> Option<ModulePath> {
        let mut module = from.to_vec();
        for (at, name) in path.iter().enumerate() {
            match name.as_str() {
                "crate" => module.clear(),
                "super" => drop(module.pop()),
                "self" => {}
                name => match self.look_up(&module, name, goes_on || at + 1 < path.len()) {
                    Meaning::Module(inner) => module = inner,
                    Meaning::Item => return None,
                    // A macro has defined the name. As the first name of a path, it is of another crate.
                    Meaning::Unknown => {
                        self.reached.insert(module);
                        return None;
                    }
                },
            }
        }
        Some(module)
    }

    /// `goes_on` tells a module from a function of the same name.
    fn look_up(&mut self, module: &[String], name: &str, goes_on: bool) -> Meaning {
        let (modules, lookup) = (self.modules, (module.to_vec(), name.to_owned()));
        let Some(scope) = modules.scopes.get(module) else { return Meaning::Unknown };
        let child = Some(joined(module, name)).filter(|child| modules.scopes.contains_key(child));
        let bound = scope.bound.iter().find(|(bound, _)| bound == name);
        let is_open = self.open.contains(&lookup);
        if let Some(child) = child.filter(|_| goes_on || is_open || bound.is_none()) {
            return Meaning::Module(child);
        }
        if is_open {
            return Meaning::Unknown;
        }
        self.open.push(lookup);
        let meaning = match bound {
            Some((_, path)) => self.follow(module, path, goes_on).map_or(Meaning::Item, Meaning::Module),
            None if scope.defined.contains(name) => Meaning::Item,
            None => self.look_up_in_globs(module, scope, name, goes_on),
        };
        self.open.pop();
        if !matches!(meaning, Meaning::Unknown) {
            self.reached.insert(module.to_vec());
        }
        meaning
    }

    fn look_up_in_globs(&mut self, module: &[String], scope: &Scope, name: &str, goes_on: bool) -> Meaning {
        // The first name of a glob's own path comes from no glob.
        for glob in scope.globs.iter().filter(|glob| glob.first().is_some_and(|first| first != name)) {
            let before = self.reached.clone();
            let globbed = self.follow(module, glob, true);
            match globbed.map(|globbed| self.look_up(&globbed, name, goes_on)) {
                None | Some(Meaning::Unknown) => self.reached = before,
                Some(meaning) => return meaning,
            }
        }
        Meaning::Unknown
    }
}
