//! Deployments: a version on its way into an environment, and back.

pub mod chaos;
mod cluster;
mod docker;
mod driver;
mod engine;
mod gate;
mod judge;
mod kubernetes;
mod notify;
mod production;
mod rehearsal;
mod rollout;
mod sample;
mod staging;
mod window;

use std::io::{BufRead, IsTerminal, Write};
use std::process::Command;
use std::time::Duration;

use driver::{Driver, Outcome, Strategy};
use engine::{ADMIN, EDGE, Engine, SERVERS, WORKERS, is_tag};
use kubernetes::Kubernetes;
use notify::Notifier;
use production::Production;
use rollout::Step;
use staging::Staging;

use crate::process::{root, run};

/// Time for the nodes of one change to start, on a cluster that may have to fetch the image and find room.
const NODE_LIMIT: Duration = Duration::from_secs(600);
/// Divides the time for which each step is watched. The thresholds and the least number of samples stay.
const SPEED_VARIABLE: &str = "GREY_DEPLOY_SPEED";
const MAX_SPEED: u32 = 600;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Environment {
    Development,
    Staging,
    Production,
    Edge,
}

impl Environment {
    fn parse(name: &str) -> Option<Environment> {
        Some(match name {
            "dev" => Environment::Development,
            "staging" => Environment::Staging,
            "production" => Environment::Production,
            "edge" => Environment::Edge,
            _ => return None,
        })
    }

    fn name(self) -> &'static str {
        match self {
            Environment::Development => "dev",
            Environment::Staging => "staging",
            Environment::Production => "production",
            Environment::Edge => "edge",
        }
    }

    /// Whether people depend on it.
    fn is_live(self) -> bool {
        matches!(self, Environment::Production | Environment::Edge)
    }
}

/// One call of `cargo xtask deploy`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    Ship { to: Environment, version: String, is_approved: bool, is_urgent: bool },
    RollBack(Environment),
    Gate(String),
    Rehearse(rehearsal::Choice),
}

/// Reads the words after `deploy`.
pub fn parse(words: &[&str]) -> Option<Request> {
    Some(match *words {
        ["rehearse", ref names @ ..] => Request::Rehearse(rehearsal::parse(names)?),
        ["gate", commit] if commit.chars().all(|letter| letter.is_ascii_hexdigit()) => {
            Request::Gate(commit.to_owned())
        }
        [environment, "--rollback"] => {
            let environment = Environment::parse(environment)?;
            (environment != Environment::Development).then_some(Request::RollBack(environment))?
        }
        [environment, version, ref flags @ ..] if is_tag(version) => {
            let has = |flag| flags.contains(&flag);
            let is_known = flags.iter().all(|flag| ["--approve", "--urgent"].contains(flag));
            is_known.then_some(Request::Ship {
                to: Environment::parse(environment)?,
                version: version.to_owned(),
                is_approved: has("--approve"),
                is_urgent: has("--urgent"),
            })?
        }
        _ => return None,
    })
}

/// Asks a person at the terminal for the version, unless somebody has approved it already.
fn approve(environment: Environment, version: &str, is_approved: bool) -> Result<(), String> {
    if is_approved || !environment.is_live() {
        return Ok(());
    }
    let name = environment.name();
    if !std::io::stdin().is_terminal() {
        return Err(format!("{name} needs an approval: `--approve`, or a terminal to ask at"));
    }
    print!("Write the version again to deploy it to {name}: ");
    let _ = std::io::stdout().flush();
    let mut answer = String::new();
    std::io::stdin().lock().read_line(&mut answer).map_err(|error| format!("no answer: {error}"))?;
    if answer.trim() == version { Ok(()) } else { Err(format!("{version} was not approved")) }
}

fn speed(text: &str) -> Result<u32, String> {
    let speed = text.parse().ok().filter(|speed| (1..=MAX_SPEED).contains(speed));
    speed.ok_or_else(|| format!("{SPEED_VARIABLE} is `{text}`; write a whole number from 1 to {MAX_SPEED}"))
}

/// Refuses an installation to which no rollback could return.
fn check_tags(engine: &dyn Engine) -> Result<(), String> {
    engine.existing(ADMIN)?;
    for set in [SERVERS, WORKERS, EDGE, ADMIN] {
        if engine.set(set)?.is_some_and(|set| !is_tag(&set.version)) {
            return Err(format!("the image of {set} has no tag to go back to: give it one in the overlay"));
        }
    }
    Ok(())
}

/// An environment, and how fast its steps go.
struct Target<'a> {
    engine: &'a dyn Engine,
    environment: Environment,
    speed: u32,
    notifier: &'a Notifier,
}

impl Target<'_> {
    /// Brings a version into the environment. It goes back by itself if it does not work.
    fn ship(&self, version: &str) -> Result<Outcome, String> {
        let (engine, name) = (self.engine, self.environment.name());
        check_tags(engine)?;
        let driver = Driver { engine, version, speed: self.speed };
        let (steps, mut strategy): (Vec<Step>, Box<dyn Strategy>) = match self.environment {
            Environment::Staging => {
                (rollout::blue_green(), Box::new(Staging::new(engine, version, NODE_LIMIT)?))
            }
            environment => {
                let production = Production::new(engine, version, NODE_LIMIT)?;
                let production =
                    if environment == Environment::Edge { production.on_edge() } else { production };
                (production.steps()?, Box::new(production))
            }
        };
        self.notifier.tell(&format!("{name}: {version} is on its way"));
        if self.speed > 1 {
            self.notifier
                .tell(&format!("{name}: {SPEED_VARIABLE} makes each watch {} times shorter", self.speed));
        }
        let outcome = driver.run(steps, strategy.as_mut());
        self.notifier.tell(&match &outcome {
            Ok(Outcome::Finished) => format!("{name}: {version} is there"),
            Ok(Outcome::RolledBack { reason, lasted }) => {
                format!("{name}: {version} was rolled back in {} s: {reason}", lasted.as_secs())
            }
            Err(error) => format!("{name}: {version} is stuck and needs help: {error}"),
        });
        outcome
    }

    /// Takes the last version back.
    fn roll_back(&self) -> Result<Duration, String> {
        let (engine, name) = (self.engine, self.environment.name());
        let version;
        let mut strategy: Box<dyn Strategy> = match self.environment {
            Environment::Staging => Box::new(Staging::to_take_back(engine, NODE_LIMIT)?),
            environment => {
                let is_edge = environment == Environment::Edge;
                version = production::last_version(engine, is_edge)?;
                let last = Production::to_take_back(engine, &version, NODE_LIMIT)?;
                Box::new(if is_edge { last.on_edge() } else { last })
            }
        };
        let lasted = strategy.roll_back(None);
        self.notifier.tell(&match &lasted {
            Ok(lasted) => format!("{name}: the earlier version is back after {} s", lasted.as_secs()),
            Err(error) => format!("{name}: the rollback is stuck and needs help: {error}"),
        });
        lasted
    }
}

fn on_kubernetes<T>(
    environment: Environment,
    work: impl FnOnce(&Target<'_>) -> Result<T, String>,
) -> Result<T, String> {
    // The edge belongs to production.
    let namespace = if environment == Environment::Staging { "grey-staging" } else { "grey-production" };
    let namespace = std::env::var("GREY_NAMESPACE").unwrap_or_else(|_| namespace.to_owned());
    let (engine, notifier) = (Kubernetes::new(&namespace), Notifier::from_environment());
    let speed = std::env::var(SPEED_VARIABLE).map_or(Ok(1), |text| speed(&text))?;
    work(&Target { engine: &engine, environment, speed, notifier: &notifier })
}

pub fn deploy(request: Request) -> Result<(), String> {
    match request {
        Request::Rehearse(choice) => rehearsal::rehearse(&choice),
        Request::Gate(commit) => gate::wait(&commit),
        Request::RollBack(environment) => on_kubernetes(environment, |target| target.roll_back()).map(drop),
        Request::Ship { to: Environment::Development, version, .. } => {
            run(Command::new(root().join("deploy/compose/smoke")).env("GREY_TAG", version))
        }
        Request::Ship { to, version, is_approved, is_urgent } => {
            if to.is_live() && !is_urgent {
                window::check()?;
            }
            approve(to, &version, is_approved)?;
            match on_kubernetes(to, |target| target.ship(&version))? {
                Outcome::Finished => Ok(()),
                Outcome::RolledBack { reason, .. } => Err(format!("{version} was rolled back: {reason}")),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_name_an_environment_and_a_version() {
        let request = |line: &str| parse(&line.split(' ').collect::<Vec<_>>());
        let ship = Request::Ship {
            to: Environment::Production,
            version: "0.2.0".to_owned(),
            is_approved: true,
            is_urgent: false,
        };
        assert_eq!(request("production 0.2.0 --approve"), Some(ship));
        assert_eq!(request("edge --rollback"), Some(Request::RollBack(Environment::Edge)));
        assert_eq!(request("gate 3f2a9c"), Some(Request::Gate("3f2a9c".to_owned())));
        for line in [
            "production",
            "moon 0.2.0",
            "staging 0.2.0 --fast",
            "staging a;b",
            "dev --rollback",
            "gate main",
            "rehearse all",
        ] {
            assert_eq!(request(line), None, "{line}");
        }
    }

    #[test]
    fn speed_is_a_bounded_whole_number() {
        assert_eq!(speed("60"), Ok(60));
        for text in ["", "0", "601", "1.5", "fast"] {
            assert!(speed(text).unwrap_err().contains("from 1 to 600"), "{text}");
        }
    }

    #[test]
    fn live_environments_need_an_approval() {
        // Tests have no terminal to ask at.
        if !std::io::stdin().is_terminal() {
            assert!(approve(Environment::Production, "1", false).unwrap_err().contains("--approve"));
        }
        assert_eq!(approve(Environment::Production, "1", true), Ok(()));
        assert_eq!(approve(Environment::Staging, "1", false), Ok(()));
    }
}
