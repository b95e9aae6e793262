//! The stages of all pipelines, as commands that run on any machine.

mod bench;
mod build;
mod counts;
mod coverage;
mod deploy;
mod fuzz;
mod image_scan;
mod load;
mod models;
mod nightly;
mod pipeline;
mod product;
mod release;
mod sbom;
mod security;
mod suites;
mod test_times;
mod tlc;
mod tools;
mod trace_check;
mod traces;
mod upgrade;
mod verify;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use xtask::process::run_tests;
use xtask::{package, process, profile};

const USAGE: &str = "\
Usage: cargo xtask bench --check [FIGURE] [--warm-up-minutes M]
       cargo xtask bench --compare REVISION [--pairs N] [--tasks N]
       cargo xtask bench --report
       cargo xtask build [--stage NAME]
       cargo xtask chaos [--minutes M] [--faults NAME,NAME…] [--state-mib N] [--waiting N] [--tenants N] [--from REVISION]
       cargo xtask chaos --target compose [--minutes M] [--faults NAME,NAME…]
       cargo xtask costs [DIR]
       cargo xtask counts
       cargo xtask coverage [CARGO TEST ARGUMENTS]
       cargo xtask deploy dev|staging|production|edge VERSION [--approve] [--urgent]
       cargo xtask deploy staging|production|edge --rollback
       cargo xtask deploy gate COMMIT
       cargo xtask deploy rehearse [staging|faults|production|SCENARIO]… [--keep | --again]
       cargo xtask deploy rehearse manual [STEP]… [--keep]
       cargo xtask fuzz [TARGET] [--seconds N]
       cargo xtask interop [api_clients|backends|bazel|environments|mpi|slurm|story|torch]
       cargo xtask nightly [PART]
       cargo xtask package [--binary FILE] [--to DIR]
       cargo xtask release [--client] [--trial] [--as-task] [--key FILE] [--to DIR]
       cargo xtask release --binary FILE [--client] [--to DIR]
       cargo xtask release check DIR [--key FILE]
       cargo xtask security [--deep] [--only SCAN] [--database URL]
       cargo xtask static [--client] [--trial] [--to DIR]
       cargo xtask test [--suite NAME | --client go|python|web]
       cargo xtask times FILE
       cargo xtask upgrade [--from REVISION]
       cargo xtask verify [--extended [models|simulation] | --traces DIR]

  bench     figures against their thresholds; throughput against that of another revision, in pairs of runs (10) of so
            many tasks (50000); or a report about costs, scaling and the busiest thread
  build     builds and lints: format, clippy, debug, release, go, scripts, workflows
  chaos     a cluster of real processes under sustained load and faults of processes, machines, links and cables, for so
            many minutes (10); with a state of N MiB, and with N waiting tasks of so many other tenants (1), where that is
            asked for. The cluster is first upgraded from the revision's version. With the target `compose` the nodes are
            the containers of the development cluster, and each fault comes once, or for so many minutes
  costs     minutes and cost of each pipeline, from the spans in DIR (target/ci/spans)
  counts    tokens of the product; test programs and servers of tests, which fail above their limits in .ci/counts.toml
  coverage  lines that tests cover, for each workflow in .ci/coverage; fails below its target
  deploy    a version into an environment on Kubernetes, step by step; it goes back by itself if it does not work;
            gate waits until the other pipelines of a commit have passed; rehearse does all of it on a test cluster
  fuzz      every fuzz target for so many seconds (120), or one target
  interop   foreign programs work on Grey; it installs them
  nightly   what takes too long for every change, or one part of it; each part ends within 90 minutes
  package   a Debian package of a release build, or of the given binary, in DIR (target/package)
  release   a static binary with its image, Debian package, bill of materials and provenance, in DIR
            (target/artifacts/grey); --as-task builds it as a task of Grey, with its proof; FILE is a private key in PEM
            that signs the provenance; check compares files, image and provenance, and FILE is the public key
  security  scans: advisories, gosec, govulncheck, image, licenses, secrets, sbom, static; --deep adds test code and
            minor findings; URL is another database of advisories
  static    a binary that needs no other file, in DIR (target/static/grey); --client leaves out what runs nodes,
            and --trial the optimisation
  test      the 6 integration suites, one suite, or the tests of a client, each within its time limit
  times     passes the output of `cargo test` through, and writes the time of each test to FILE
  upgrade   a cluster of the revision's binary becomes this one's while it works, one process after another;
            without --from, the revision is the last release
  verify    the specifications in specs/ are checked by TLC, and traces of the simulator against them; with --extended
            the large models instead, or the largest one by simulation; with --traces only the traces in DIR

Logs, reports and spans are in target/ci.";

/// The modules of `tests/interop`.
const FOREIGN_PROGRAMS: [&str; 8] =
    ["api_clients", "backends", "bazel", "environments", "mpi", "slurm", "story", "torch"];

type Work = Box<dyn FnOnce() -> Result<(), String>>;

/// The values of `--NAME VALUE` pairs. Other words are refused.
fn options<'a, const N: usize>(words: &[&'a str], names: [&str; N]) -> Option<[Option<&'a str>; N]> {
    let mut values = [None; N];
    for pair in words.chunks(2) {
        let [name, value] = *pair else { return None };
        let position = names.iter().position(|known| *known == name)?;
        *values.get_mut(position)? = Some(value);
    }
    Some(values)
}

/// A number, or its default where no text is given. `None` for other text.
fn number<T: std::str::FromStr>(text: Option<&str>, default: T) -> Option<T> {
    text.map_or(Some(default), |text| text.parse().ok())
}

/// Separates a first word that is no option.
fn split_word<'a, 'b>(words: &'b [&'a str]) -> (Option<&'a str>, &'b [&'a str]) {
    match words {
        [word, rest @ ..] if !word.starts_with('-') => (Some(word), rest),
        rest => (None, rest),
    }
}

fn parse_bench(words: &[&str]) -> Option<Work> {
    match *words {
        ["--check", ref rest @ ..] => {
            let (figure, rest) = split_word(rest);
            let figure = figure.map(str::to_owned);
            let [minutes] = options(rest, ["--warm-up-minutes"])?;
            let warm_up = match minutes {
                Some(text) => {
                    Some(Duration::from_secs(60 * text.parse::<u64>().ok().filter(|minutes| *minutes > 0)?))
                }
                None => None,
            };
            Some(Box::new(move || bench::check(figure.as_deref(), warm_up)))
        }
        ["--compare", revision, ref rest @ ..] => {
            let [pairs, tasks] = options(rest, ["--pairs", "--tasks"])?;
            let (revision, pairs, tasks) = (revision.to_owned(), number(pairs, 10)?, number(tasks, 50_000)?);
            Some(Box::new(move || bench::compare(&revision, pairs, tasks)))
        }
        ["--report"] => Some(Box::new(bench::report)),
        _ => None,
    }
}

fn parse_chaos(words: &[&str]) -> Option<Work> {
    let [target, minutes, faults, state_mib, waiting, tenants, from] = options(
        words,
        ["--target", "--minutes", "--faults", "--state-mib", "--waiting", "--tenants", "--from"],
    )?;
    if let Some(target) = target {
        let (minutes, faults) = (number(minutes, 0)?, faults.unwrap_or_default().to_owned());
        let has_no_others = [state_mib, waiting, tenants, from].iter().all(Option::is_none);
        let is_known = target == "compose" && has_no_others;
        return is_known.then(|| -> Work { Box::new(move || deploy::chaos::torment(&faults, minutes)) });
    }
    let sizes = [("STATE_MIB", state_mib), ("WAITING", waiting), ("TENANTS", tenants)];
    let mut settings = vec![("GREY_CHAOS_FAULTS".to_owned(), faults.unwrap_or_default().to_owned())];
    settings.push(("GREY_CHAOS_MINUTES".to_owned(), number(minutes, 10u64)?.to_string()));
    for (name, text) in sizes {
        if let Some(text) = text {
            settings.push((format!("GREY_CHAOS_{name}"), text.parse::<u64>().ok()?.to_string()));
        }
    }
    let (from, is_large) = (from.map(str::to_owned), state_mib.or(waiting).is_some());
    Some(Box::new(move || chaos(settings, is_large, from.as_deref())))
}

fn parse_verify(words: &[&str]) -> Option<Work> {
    let scope = match *words {
        [] => verify::Scope::Small,
        ["--extended"] => verify::Scope::Extended,
        ["--extended", "models"] => verify::Scope::Large,
        ["--extended", "simulation"] => verify::Scope::Simulation,
        ["--traces", directory] => {
            let directory = PathBuf::from(directory);
            return Some(Box::new(move || trace_check::check_directory(&directory)));
        }
        _ => return None,
    };
    Some(Box::new(move || verify::verify(scope)))
}

fn parse(words: &[&str]) -> Option<Work> {
    let (command, rest) = words.split_first()?;
    let owned = |text: Option<&str>| text.map(str::to_owned);
    Some(match *command {
        "bench" => parse_bench(rest)?,
        "build" => {
            let [stage] = options(rest, ["--stage"])?;
            if stage.is_some_and(|stage| build::STAGES.iter().all(|(name, _)| *name != stage)) {
                return None;
            }
            let stage = owned(stage);
            Box::new(move || build::build(stage.as_deref()))
        }
        "chaos" => parse_chaos(rest)?,
        "costs" => {
            let (directory, []) = split_word(rest) else { return None };
            let directory = directory.map(PathBuf::from);
            Box::new(move || pipeline::print_costs(directory.as_deref()))
        }
        "counts" if rest.is_empty() => Box::new(counts::check),
        "coverage" => {
            let selection: Vec<String> = rest.iter().map(|word| (*word).to_owned()).collect();
            Box::new(move || coverage::coverage(&selection.iter().map(String::as_str).collect::<Vec<_>>()))
        }
        "deploy" => {
            let request = deploy::parse(rest)?;
            Box::new(move || deploy::deploy(request))
        }
        "fuzz" => {
            let (target, rest) = split_word(rest);
            let [seconds] = options(rest, ["--seconds"])?;
            let (target, seconds) = (owned(target), number(seconds, 120)?);
            Box::new(move || fuzz::fuzz(target.as_deref(), seconds))
        }
        "interop" => {
            let (program, []) = split_word(rest) else { return None };
            let program =
                program.map_or(Some(""), |name| FOREIGN_PROGRAMS.into_iter().find(|known| *known == name))?;
            Box::new(move || run_tests("interop", program, "test", &[]))
        }
        "nightly" => {
            let (part, []) = split_word(rest) else { return None };
            let part = owned(part);
            Box::new(move || nightly::nightly(part.as_deref()))
        }
        "package" => {
            let [binary, to] = options(rest, ["--binary", "--to"])?;
            let (binary, to) = (binary.map(PathBuf::from), to.map(PathBuf::from));
            Box::new(move || package::package(binary.as_deref(), to.as_deref(), None))
        }
        "release" | "static" => {
            let parse = if *command == "static" { release::parse_static } else { release::parse_release };
            let request = parse(rest)?;
            Box::new(move || release::run_request(&request))
        }
        "security" => {
            let is_deep = rest.contains(&"--deep");
            let rest: Vec<&str> = rest.iter().copied().filter(|word| *word != "--deep").collect();
            let [only, database] = options(&rest, ["--only", "--database"])?;
            if only.is_some_and(|only| !security::SCANS.contains(&only)) {
                return None;
            }
            let (only, database) = (owned(only), owned(database));
            Box::new(move || security::security(only.as_deref(), database.as_deref(), is_deep))
        }
        "test" => {
            if let ["--client", client] = *rest {
                let (name, arguments) = suites::CLIENTS.into_iter().find(|(name, _)| *name == client)?;
                return Some(Box::new(move || suites::test_client(name, arguments)));
            }
            let [name] = options(rest, ["--suite"])?;
            let suite = match name {
                Some(name) => Some(suites::find(name)?),
                None => None,
            };
            Box::new(move || suites::test(suite))
        }
        "times" => {
            let (Some(file), []) = split_word(rest) else { return None };
            let file = PathBuf::from(file);
            Box::new(move || test_times::record(&file))
        }
        "upgrade" => {
            let [from] = options(rest, ["--from"])?;
            let from = from.map(str::to_owned);
            Box::new(move || upgrade::run_from(from.as_deref().unwrap_or(upgrade::LAST_RELEASE)))
        }
        "verify" => parse_verify(rest)?,
        _ => return None,
    })
}

/// Runs the suite with these variables. `from` is a revision from whose version the cluster is upgraded.
fn chaos(mut settings: Vec<(String, String)>, is_large: bool, from: Option<&str>) -> Result<(), String> {
    if let Some(revision) = from {
        let binary = upgrade::build_release(revision)?.to_string_lossy().into_owned();
        settings.push(("GREY_CHAOS_EARLIER_VERSION".to_owned(), binary));
    }
    let environment: Vec<(&str, &str)> = settings.iter().map(|(name, value)| (&**name, &**value)).collect();
    // Unoptimised servers are too slow to keep leadership with a large state.
    run_tests("system", "chaos::", if is_large { "release" } else { "test" }, &environment)
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let Some(work) = parse(&words) else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    match work() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_refuse_unknown_words_and_missing_values() {
        let is_known = |line: &str| parse(&line.split(' ').collect::<Vec<_>>()).is_some();
        for line in [
            "bench --check",
            "bench --check memory --warm-up-minutes 1",
            "bench --compare main --pairs 6",
            "build --stage format",
            "chaos --minutes 1 --faults KillLeader --state-mib 9",
            "chaos --waiting 1000000 --tenants 1000 --from main",
            "chaos --target compose --faults KillLeader",
            "deploy rehearse",
            "deploy staging 0.2.0",
            "fuzz entry --seconds 5",
            "nightly seeds",
            "release --as-task",
            "security --only sbom",
            "security --deep --only gosec",
            "static --client",
            "test --client go",
            "test --suite bootstrap",
            "upgrade",
            "upgrade --from main",
            "verify --extended simulation",
        ] {
            assert!(is_known(line), "{line}");
        }
        for line in [
            "bench",
            "bench --check memory --warm-up-minutes 0",
            "build --stage nothing",
            "chaos --minutes",
            "chaos --minutes many",
            "chaos --target moon",
            "chaos --target compose --state-mib 9",
            "chaos --waiting many",
            "deploy staging",
            "fuzz --seconds",
            "security --only nothing",
            "test --client cobol",
            "test --suite nothing",
            "upgrade --from",
            "verify small",
            "unknown",
        ] {
            assert!(!is_known(line), "{line}");
        }
    }
}
