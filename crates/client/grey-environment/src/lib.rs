//! Environments of tasks, from lock files.
//!
//! On the client, [`Source`] finds the file that names a project's packages, and [`plan`] turns it into the steps that
//! build its layers. A step sees only what decides its result, so the cache of tasks keeps it across edits of the code.
//! On the worker, `build` carries out a step with the project's own tool. This crate never talks to a cluster.

mod audit;
mod choices;
mod error;
mod hashes;
pub mod installed;
mod launchers;
pub mod layer;
pub mod local;
#[cfg(feature = "hosting")]
mod packages;
mod pip_syntax;
mod planning;
pub mod project;
mod recipe;
pub mod released;
mod settings;
mod setup;
mod source;
mod step;
mod text;
#[cfg(feature = "hosting")]
mod tools;

pub use audit::{Audit, Auditor, DISCLOSED_INPUTS, Doubt, SignedBuild, TAKES_EARLIER_PARTS, audit_setup};
pub use choices::{Choices, EarlierPython};
pub use error::EnvironmentError;
pub use launchers::{Launchers, link_in_place};
pub use planning::plan;
pub use recipe::{Kind, Selection, no_credentials};
pub use settings::Settings;
pub use setup::{Setup, is_installed_by_setup};
pub use source::{Additions, Search, Source, Survey};
pub use step::{
    BUILD_ARGUMENT, CodeStep, Content, GpuDetection, LAYER_FILE, LAYER_INDEX, LOCK_FILE, Lock, PARTS_FILE,
    PREFERENCES_FILE, Plan, REPORT_FILE, RESOLUTION_FILE, Report, Secret, Step,
};

/// Carries out a step, if this is the command line of a build task.
#[cfg(feature = "hosting")]
pub fn build_if_named(words: &[std::ffi::OsString]) -> Option<std::process::ExitCode> {
    words.get(1).filter(|word| *word == BUILD_ARGUMENT)?;
    let arguments: Vec<_> = words[2..].iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let built = build(&arguments).inspect_err(|error| eprintln!("error: {error}"));
    Some(u8::from(built.is_err()).into())
}

#[cfg(feature = "hosting")]
fn build(arguments: &[String]) -> Result<(), EnvironmentError> {
    if let Some((_, command)) = arguments.split_first().filter(|(step, _)| *step == setup::SETUP_ARGUMENT) {
        return setup::run(&tools::BuildTask::of_process(setup::SETUP_SETTINGS_FILE)?, command);
    }
    let task = tools::BuildTask::of_process(recipe::SETTINGS_FILE)?;
    match arguments.split_first().map(|(step, rest)| (step.as_str(), rest)) {
        Some(("metadata", [])) => project::with_sources(&task, |root| packages::read_metadata(&task, root)),
        Some(("packages", [])) => packages::build(&task),
        Some(("project", [])) => project::build(&task),
        _ => Err(EnvironmentError::Unsupported(format!(
            "this worker does not know the build step `{}`; upgrade it to the client's version",
            arguments.join(" ")
        ))),
    }
}
