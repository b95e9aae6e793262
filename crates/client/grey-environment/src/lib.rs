//! Environments of tasks, from lock files.
//!
//! On the client, [`Source`] finds the file that names a project's packages, and [`plan`] turns it into the steps that
//! build its layers. A step sees only what decides its result, so the cache of tasks keeps it across edits of the code.
//! On the worker, `build` carries out a step with uv or pixi. This crate never talks to a cluster.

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
mod planning;
pub mod project;
mod recipe;
pub mod released;
mod settings;
mod source;
mod step;
mod text;
#[cfg(feature = "hosting")]
mod tools;

pub use audit::{Audit, Auditor, DISCLOSED_INPUTS, Doubt, SignedBuild};
pub use choices::{Choices, EarlierPython};
pub use error::EnvironmentError;
pub use launchers::launchers;
pub use planning::plan;
pub use recipe::{Kind, Selection, no_credentials};
pub use settings::Settings;
pub use source::{Source, Survey};
pub use step::{
    BUILD_ARGUMENT, CodeStep, Content, GpuDetection, LAYER_FILE, Plan, REPORT_FILE, RESOLUTION_FILE, Report,
    Secret, Step,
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
    let task = tools::BuildTask::of_process()?;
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
