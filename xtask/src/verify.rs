//! Checks the specifications in `specs/` with TLC.

use crate::models::{Expected, LARGEST, MODELS, Model};
use crate::pipeline::Pipeline;
use crate::process::root;
use crate::tlc::{HOLDS, INVARIANT_BROKEN, LIVENESS_BROKEN, Ran, TIMED_OUT, Tlc};
use crate::trace_check::validate_traces;

/// Longest times of one model.
const SMALL_MODEL_SECONDS: u64 = 300;
const LARGE_MODEL_SECONDS: u64 = 60 * 60;
/// The time of random runs.
const SIMULATION_SECONDS: u64 = 60 * 60;
/// The end of a coverage line of an action that was never taken.
const NEVER: &str = ": 0:0";

/// The models that a run checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Those for every change, and traces of the simulator.
    Small,
    /// Those that take minutes to hours.
    Large,
    /// Random runs of a model that is too large to be checked as a whole.
    Simulation,
    /// The last 2.
    Extended,
}

fn configuration(model: &Model) -> String {
    let constants: String =
        model.constants.iter().map(|(name, value)| format!("    {name} = {value}\n")).collect();
    let specification = if model.properties.is_empty() { "Spec" } else { "FairSpec" };
    let list = |kind: &str, names: &[&str]| match (names, model.expected) {
        ([], _) => String::new(),
        // TLC stops at the first violation, and does not name a broken property of liveness.
        (_, Expected::Breaks(name)) => format!("{kind} {name}\n"),
        (names, Expected::Holds) => format!("{kind} {}\n", names.join(" ")),
    };
    format!(
        "CONSTANTS\n{constants}    Mistake = \"{}\"\n{}\nSPECIFICATION {specification}\n{}{}",
        model.mistake,
        model.reduction,
        list("INVARIANTS", model.invariants),
        list("PROPERTIES", model.properties),
    )
}

/// Actions that the model never takes. With them, its properties may hold only because nothing happens.
fn never_taken(output: &str) -> Vec<&str> {
    let last = output.rfind("The coverage statistics").map_or("", |at| output.get(at..).unwrap_or_default());
    let actions = last.lines().filter(|line| line.starts_with('<') && line.ends_with(NEVER));
    actions.filter_map(|line| line.trim_start_matches('<').split(' ').next()).collect()
}

/// The difference between the expected and the found result, if there is one.
fn judge(model: &Model, ran: &Ran) -> Result<(), String> {
    match model.expected {
        Expected::Holds if ran.status == Some(HOLDS) => {
            let mut never = never_taken(&ran.output);
            never.retain(|action| !model.excluded.contains(action));
            if never.is_empty() {
                return Ok(());
            }
            Err(format!("these actions are never taken: {}", never.join(", ")))
        }
        Expected::Holds if ran.status == Some(TIMED_OUT) => Err("the model takes too long".to_owned()),
        Expected::Holds => Err(format!("a property does not hold:\n{}", ran.end())),
        Expected::Breaks(property) => {
            let is_right = match ran.status {
                Some(INVARIANT_BROKEN) => ran.output.contains(&format!("Invariant {property} is violated")),
                Some(LIVENESS_BROKEN) => model.properties.contains(&property),
                _ => false,
            };
            if is_right {
                Ok(())
            } else {
                Err(format!("the mistake does not break {property}:\n{}", ran.end()))
            }
        }
    }
}

fn check(tlc: &Tlc, model: &Model, limit_s: u64) -> Result<(), String> {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let workers = if model.properties.is_empty() { processors } else { 1 }.to_string();
    let mut options = vec!["-deadlock", "-workers", &workers];
    if model.expected == Expected::Holds {
        options.extend(["-coverage", "60"]);
    }
    let ran = tlc.run(&root().join("specs"), model.module, &configuration(model), &options, limit_s)?;
    if let Some(size) = ran.output.lines().rfind(|line| line.contains(" distinct states found")) {
        println!("{}: {size}", model.name);
    }
    judge(model, &ran)
}

/// Random runs of a model for a time. They prove nothing, but reach states that no complete check does.
fn simulate(tlc: &Tlc, model: &Model) -> Result<(), String> {
    let processors = std::thread::available_parallelism().map_or(1, usize::from).to_string();
    let options = ["-deadlock", "-simulate", "-depth", "200", "-workers", &processors];
    let specs = root().join("specs");
    let ran = tlc.run(&specs, model.module, &configuration(model), &options, SIMULATION_SECONDS)?;
    if ran.status != Some(TIMED_OUT) {
        return Err(format!("the simulation found a violation:\n{}", ran.end()));
    }
    let progress = ran.output.lines().rfind(|line| line.starts_with("Progress: "));
    println!("no violation in {SIMULATION_SECONDS} s of random runs. {}", progress.unwrap_or_default());
    Ok(())
}

/// Checks the models of a scope.
pub fn verify(scope: Scope) -> Result<(), String> {
    let is_extended = scope != Scope::Small;
    let tlc = Tlc::install(if is_extended { "-Xmx8g" } else { "-Xmx2g" })?;
    let mut pipeline = Pipeline::new("verify");
    if scope != Scope::Simulation {
        let limit_s = if is_extended { LARGE_MODEL_SECONDS } else { SMALL_MODEL_SECONDS };
        for model in MODELS.iter().filter(|model| model.is_large == is_extended) {
            let expected = if model.expected == Expected::Holds { "holds" } else { "breaks" };
            pipeline.stage(&format!("{expected}: {}", model.name), || check(&tlc, model, limit_s));
        }
    }
    if scope == Scope::Small {
        validate_traces(&tlc, &mut pipeline);
    }
    if matches!(scope, Scope::Simulation | Scope::Extended) {
        pipeline.stage(&format!("simulation: {}", LARGEST.name), || simulate(&tlc, &LARGEST));
    }
    pipeline.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn model_that_takes_no_step_or_breaks_nothing_is_wrong() {
        let holds = MODELS[0];
        let breaks = MODELS[1];
        let covered = "The coverage statistics at x\n<Win line 1 of module M>: 3:4\n";
        let judge = |model: &Model, status: i32, output: &str| {
            judge(model, &Ran { status: Some(status), output: output.to_owned() })
        };
        assert!(judge(&holds, 0, covered).is_ok());
        let idle = format!("{covered}<Commit line 2 of module M>: 0:0\n");
        assert!(judge(&holds, 0, &idle).unwrap_err().contains("Commit"));
        assert!(judge(&holds, 12, covered).is_err());
        assert!(judge(&breaks, 0, covered).is_err());
        assert!(judge(&breaks, 12, "Invariant Agreement is violated").is_err());
        assert!(judge(&breaks, 12, "Invariant ElectionSafety is violated").is_ok());
        assert!(judge(&breaks, 13, "Temporal properties were violated").is_err());
        let starves = MODELS.iter().find(|model| model.expected == Expected::Breaks("NoStarvation")).unwrap();
        assert!(judge(starves, 13, "Temporal properties were violated").is_ok());
        assert!(judge(starves, 0, covered).is_err());
    }

    #[test]
    fn liveness_is_checked_without_symmetry_and_with_fairness() {
        let liveness = MODELS.iter().find(|model| !model.properties.is_empty()).unwrap();
        let text = configuration(liveness);
        assert!(text.contains("FairSpec") && !text.contains("SYMMETRY"), "{text}");
        assert!(configuration(&MODELS[0]).contains("SYMMETRY Symmetry"));
    }
}
