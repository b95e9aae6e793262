//! Tells whether an environment marker (PEP 508) held during a build, from the little that its reader knows about that.

use core::cmp::Ordering;
use core::iter::Peekable;

const MAX_DEPTH: usize = 32;

/// The known facts about a build. Every worker runs Linux.
pub(super) struct Platform {
    python: Option<String>,
    is_cpython: bool,
}

impl Platform {
    /// `requests` are the versions of Python that the build has asked for.
    pub(super) fn of(python: Option<&str>, requests: &[String]) -> Platform {
        let is_cpython = !requests.iter().any(|request| request.starts_with("pypy"));
        Platform { python: python.map(str::to_owned), is_cpython }
    }

    /// The value of a variable or of a quoted text.
    fn value(&self, token: &str) -> Option<String> {
        let python = self.python.as_deref();
        let value = match token {
            "os_name" => "posix",
            "sys_platform" => "linux",
            "platform_system" => "Linux",
            "implementation_name" if self.is_cpython => "cpython",
            "platform_python_implementation" if self.is_cpython => "CPython",
            "python_full_version" => python?,
            "python_version" => python?.rsplit_once('.')?.0,
            _ => token.strip_prefix(['"', '\''])?.strip_suffix(['"', '\''])?,
        };
        Some(value.to_owned())
    }
}

/// `None` if the answer depends on something unknown, such as the architecture.
pub(super) fn holds(marker: &str, platform: &Platform) -> Option<bool> {
    let mut parser = Parser { tokens: tokens(marker).into_iter().peekable(), platform };
    let answer = parser.any(0);
    answer.filter(|_| parser.tokens.next().is_none())
}

fn tokens(marker: &str) -> Vec<&str> {
    let is_operator = |character: char| "<>=!~".contains(character);
    let mut tokens = Vec::new();
    let mut rest = marker.trim();
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '(' | ')' => Some(1),
            '"' | '\'' => rest.match_indices(first).nth(1).map(|(end, _)| end + 1),
            _ if is_operator(first) => rest.find(|next| !is_operator(next)),
            _ => rest.find(|next: char| next.is_whitespace() || is_operator(next) || "()\"'".contains(next)),
        };
        let (token, after) = rest.split_at(length.unwrap_or(rest.len()));
        tokens.push(token);
        rest = after.trim_start();
    }
    tokens
}

struct Parser<'a> {
    tokens: Peekable<std::vec::IntoIter<&'a str>>,
    platform: &'a Platform,
}

impl Parser<'_> {
    fn any(&mut self, depth: usize) -> Option<bool> {
        let mut answer = self.all(depth);
        while self.tokens.next_if_eq(&"or").is_some() {
            answer = match (answer, self.all(depth)) {
                (Some(true), _) | (_, Some(true)) => Some(true),
                (left, right) => left.and(right),
            };
        }
        answer
    }

    fn all(&mut self, depth: usize) -> Option<bool> {
        let mut answer = self.term(depth);
        while self.tokens.next_if_eq(&"and").is_some() {
            answer = match (answer, self.term(depth)) {
                (Some(false), _) | (_, Some(false)) => Some(false),
                (left, right) => left.and(right),
            };
        }
        answer
    }

    fn term(&mut self, depth: usize) -> Option<bool> {
        if depth < MAX_DEPTH && self.tokens.next_if_eq(&"(").is_some() {
            let answer = self.any(depth + 1);
            self.tokens.next_if_eq(&")")?;
            return answer;
        }
        let left = self.tokens.next()?;
        // `not in` has two words, and neither form of `in` gets an answer.
        self.tokens.next_if_eq(&"not");
        let operator = self.tokens.next()?;
        let right = self.tokens.next()?;
        let is_version = [left, right].iter().any(|token| token.starts_with("python_"));
        let left = self.platform.value(left)?;
        let right = self.platform.value(right)?;
        let order = match operator {
            _ if is_version => compare_versions(&left, &right, operator)?,
            "==" | "!=" => left.cmp(&right),
            _ => return None,
        };
        match operator {
            "==" => Some(order.is_eq()),
            "!=" => Some(order.is_ne()),
            "<" => Some(order.is_lt()),
            "<=" => Some(order.is_le()),
            ">" => Some(order.is_gt()),
            ">=" => Some(order.is_ge()),
            _ => None,
        }
    }
}

/// `None` for a version with anything but numbers, apart from the wildcard of `== '3.11.*'`.
fn compare_versions(left: &str, right: &str, operator: &str) -> Option<Ordering> {
    let numbers = |text: &str| text.split('.').map(|part| part.parse().ok()).collect::<Option<Vec<u32>>>();
    let prefix = right.strip_suffix(".*").filter(|_| ["==", "!="].contains(&operator));
    let mut left = numbers(left)?;
    let mut right = numbers(prefix.unwrap_or(right))?;
    let length = if prefix.is_some() { right.len() } else { left.len().max(right.len()) };
    left.resize(length, 0);
    right.resize(length, 0);
    Some(left.cmp(&right))
}
