//! Finds the words of a command that an interpreter runs as code.

use std::collections::BTreeSet;

/// The options of a program that takes code as an argument. Texts list words, or the letters of short options.
struct Interpreter {
    /// Versions may follow a name.
    names: &'static str,
    /// The short and the long options that announce code.
    code: (&'static str, &'static str),
    /// The options with another value, which may be the next word.
    valued: (&'static str, &'static str),
    /// The short options whose value is only the rest of their word.
    attached: &'static str,
}

const fn interpreter(
    names: &'static str,
    code: (&'static str, &'static str),
    valued: (&'static str, &'static str),
    attached: &'static str,
) -> Interpreter {
    Interpreter { names, code, valued, attached }
}

/// In these, `-c` is a switch, and the code is the first operand.
const SHELLS: &str = "sh bash rbash dash ash zsh ksh mksh yash csh tcsh";
/// The first operand of these is code, unless an option has given some.
const AWKS: &str = "awk gawk mawk nawk original-awk goawk";
/// Options may follow the operands of these.
const WITH_OPERANDS: &str = "su runuser flock";
/// Programs that run the command after their options.
const WRAPPERS: &str = "env xargs timeout time nice ionice nohup setsid stdbuf taskset sudo find parallel srun mpirun \
                        mpiexec conda mamba micromamba pixi uv poetry npx docker podman apptainer singularity xvfb-run";

const INTERPRETERS: [Interpreter; 13] = [
    interpreter(SHELLS, ("c", "command"), ("oO", "rcfile init-file"), ""),
    interpreter(AWKS, ("e", "source"), ("vFfEilW", "assign field-separator file exec include load"), ""),
    interpreter(WITH_OPERANDS, ("c", "command"), ("", ""), ""),
    interpreter("fish", ("cC", "command init-command"), ("", ""), ""),
    interpreter("python pypy ipython", ("c", ""), ("WX", "check-hash-based-pycs"), "m"),
    interpreter("perl", ("eE", ""), ("I", ""), "iMmFxCD"),
    interpreter("ruby", ("e", ""), ("IrCE", "encoding"), "iFxWK"),
    interpreter(
        "node nodejs bun",
        ("ep", "eval print"),
        ("rC", "require import loader input-type env-file conditions"),
        "",
    ),
    interpreter("julia", ("eE", "eval print"), ("tpLJ", "threads procs load sysimage"), ""),
    interpreter("lua luajit", ("e", ""), ("l", ""), ""),
    interpreter("R Rscript", ("e", ""), ("dg", ""), ""),
    interpreter("php", ("rBRE", "run"), ("dc", "define"), ""),
    interpreter("octave octave-cli gnuplot", ("e", "eval"), ("", "path"), ""),
];

fn is_among(words: &str, word: &str) -> bool {
    words.split_whitespace().any(|one| one == word)
}

fn name_of(program: &str) -> &str {
    let name = program.rsplit('/').next().unwrap_or(program);
    name.trim_end_matches(|letter: char| letter.is_ascii_digit() || letter == '.')
}

/// The meaning of a word with options.
#[derive(Default)]
struct Options<'a> {
    /// The code in the word. It is empty if it follows.
    code: Option<&'a str>,
    takes_value: bool,
}

impl Interpreter {
    fn options<'a>(&self, word: &'a str) -> Options<'a> {
        if let Some(long) = word.strip_prefix("--") {
            let (name, value) = long.split_once('=').unwrap_or((long, ""));
            return Options {
                code: is_among(self.code.1, name).then_some(value),
                takes_value: is_among(self.valued.1, long),
            };
        }
        let (is_code, is_valued) =
            (|letter: char| self.code.0.contains(letter), |letter: char| self.valued.0.contains(letter));
        if self.names == SHELLS {
            return Options {
                code: word.contains(is_code).then_some(""),
                takes_value: word.contains(is_valued),
            };
        }
        let rest = word.trim_start_matches(|letter: char| {
            !is_code(letter) && !is_valued(letter) && !self.attached.contains(letter)
        });
        Options {
            code: rest.starts_with(is_code).then(|| rest.trim_start_matches(is_code)),
            takes_value: rest.strip_prefix(is_valued) == Some(""),
        }
    }

    fn scripts<'a>(&self, arguments: &'a [String]) -> Vec<&'a str> {
        let (mut scripts, mut is_announced) = (Vec::new(), self.names == AWKS);
        let mut words = arguments.iter().map(String::as_str);
        while let Some(word) = words.next() {
            let is_option = word.len() > 1 && word.starts_with(['-', '+']);
            if is_option {
                let Options { code, takes_value } = self.options(word);
                match code {
                    Some("") if self.names == SHELLS => is_announced = true,
                    Some(code) => {
                        // `node -p -e CODE` announces it twice.
                        let next = || words.find(|word| !["-e", "--eval"].contains(word));
                        scripts.extend(Some(code).filter(|code| !code.is_empty()).or_else(next));
                        is_announced = false;
                    }
                    None if self.names == AWKS
                        && ["-f", "-E", "--file", "--exec"].iter().any(|file| word.starts_with(file)) =>
                    {
                        is_announced = false
                    }
                    None => {}
                }
                if takes_value {
                    words.next();
                }
            } else if self.names != WITH_OPERANDS {
                // The options end with the code, with the name of its file, or with its first argument.
                scripts.extend(is_announced.then_some(word));
                break;
            }
            // Python leaves all further words to the code or the module.
            if is_among(self.names, "python") && (!scripts.is_empty() || word.starts_with("-m")) {
                break;
            }
        }
        scripts
    }
}

/// Whether the name of an interpreter is only the value of an option, as in `prog --lang R`.
fn is_value(before: &[String], name: &str) -> bool {
    let option = before.last().filter(|word| word.starts_with('-') && *word != "--" && !word.contains('='));
    option.is_some_and(|option| ["R", "node"].contains(&name) || option.contains("lang"))
        && !before.iter().any(|word| is_among(WRAPPERS, name_of(word)))
}

/// Whether each word of a command has code.
pub fn script_words(command: &[String]) -> Vec<bool> {
    // Code is the end of its word.
    let end = |text: &str| text.as_bytes().as_ptr_range().end;
    let ends: BTreeSet<_> = scripts(command).map(end).collect();
    command.iter().map(|word| ends.contains(&end(word))).collect()
}

/// The position of the word that a shell with the syntax of `sh` runs.
pub(crate) fn shell_script(command: &[String]) -> Option<usize> {
    let is_shell = |word: &String| is_among(SHELLS, name_of(word)) && !name_of(word).ends_with("csh");
    let shell = command.iter().position(is_shell)?;
    let script = scripts(&command[shell..]).next()?;
    command.iter().position(|word| core::ptr::eq(word.as_str(), script))
}

/// The code in a command. An interpreter may stand anywhere, because any program may be a wrapper such as `env`.
pub(crate) fn scripts(command: &[String]) -> impl Iterator<Item = &str> {
    let of_program = |(at, word): (usize, &String)| {
        let known = INTERPRETERS.iter().find(|known| is_among(known.names, name_of(word)))?;
        (!is_value(&command[..at], word)).then(|| known.scripts(&command[at + 1..]))
    };
    command.iter().enumerate().filter_map(of_program).flatten()
}
