//! Reads a task file.

use std::path::Path;

use grey_document::syntax::Format;
use grey_document::{problems, syntax};
use grey_inputs::{Error, Inputs, read_bounded};
use grey_io::text;

use super::builder::{Builder, Context, Job, Prepared};
use super::description::Description;
use super::other_tools;
use crate::keys::reader::Reader;
use crate::keys::tables::JOB;

/// The most bytes of a task file.
pub const MAX_FILE_BYTES: u64 = 16 * 1024 * 1024;

/// The text of a task file.
#[derive(Debug)]
pub struct PipedFile {
    pub format: Format,
    pub text: String,
}

/// Reads a task file from standard input, as [`read_in`] does. Its paths start at the current directory.
///
/// # Errors
/// All problems of the file.
pub fn read_piped(file: &PipedFile, inputs: Inputs, context: Context<'_>) -> Result<Prepared, Error> {
    prepare(Path::new("-"), Path::new("."), file.format, &file.text, inputs, context)
}

/// Reads a task file in TOML that lies elsewhere than the `directory` at which its paths start.
///
/// # Errors
/// All problems of the file.
pub fn read_text(
    name: &Path,
    text: &str,
    directory: &Path,
    inputs: Inputs,
    context: Context<'_>,
) -> Result<Prepared, Error> {
    prepare(name, directory, Format::Toml, text, inputs, context)
}

/// The error for standard input with a job of another system.
pub fn of_other_system(text: &str) -> Option<Error> {
    other_tools::of_text(Path::new("-"), text)
}

/// Reads a task file, and adds its inputs to `inputs`. Paths in it are relative to its directory.
///
/// # Errors
/// All problems of the file.
pub fn read(path: &Path, inputs: Inputs) -> Result<Prepared, Error> {
    read_in(path, inputs, Context::default())
}

/// Like [`read`], with the defaults of a project.
///
/// # Errors
/// All problems of the file.
pub fn read_in(path: &Path, inputs: Inputs, context: Context<'_>) -> Result<Prepared, Error> {
    let bytes = read_bounded(path, MAX_FILE_BYTES)?;
    inputs.note_task_file(path, &bytes);
    let shown = path.display();
    let text = text::decode(bytes).map_err(|error| Error::usage(format!("{shown}: {error}")))?;
    if text.trim().is_empty() {
        let error = Error::usage(format!("{shown} is empty"));
        return Err(error.hint("`grey submit --help` shows a task file"));
    }
    let extension = path.extension().and_then(|extension| extension.to_str()).unwrap_or_default();
    let format = Format::of(extension).ok_or_else(|| {
        other_tools::of_text(path, &text).unwrap_or_else(|| {
            let error = format!("{shown}: the name of a task file must end in .toml, .yaml or .json");
            let error = Error::usage(error);
            match (interpreter(extension, &text), path.file_name()) {
                (Some(program), Some(name)) => error.hint(format!(
                    "to run this script: grey run --in {shown} -- {program} {}",
                    name.to_string_lossy()
                )),
                _ => error,
            }
        })
    })?;
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    prepare(path, directory, format, &text, inputs, Context { file: Some(path), ..context })
}

/// Makes a job of the text of a task file. `path` is its name in errors, and relative paths start at `directory`.
fn prepare(
    path: &Path,
    directory: &Path,
    format: Format,
    text: &str,
    inputs: Inputs,
    context: Context<'_>,
) -> Result<Prepared, Error> {
    // TOML keeps the line ends of Windows in texts of several lines, where shells take them for part of a word.
    let text = &*text.replace("\r\n", "\n");
    let document =
        syntax::parse(format, text).map_err(|problems| problems::error(path, text, problems, 0))?;
    if let Some(error) = other_tools::of_document(path, &document) {
        return Err(error);
    }
    let mut reader = Reader::new(format, &document);
    let job = reader.table(&document, &JOB).map(serde_json::from_value::<Job>);
    let problems = reader.problems;
    let job = match job {
        Some(Ok(job)) => job,
        wrong => {
            problems.into_result(path, text)?;
            let reason = wrong.and_then(Result::err).map(|error| error.to_string()).unwrap_or_default();
            return Err(Error::failed(format!("{} cannot be read: {reason}", path.display())));
        }
    };
    let mut builder = Builder::new(format, directory, problems, inputs, context);
    builder.add(job);
    builder.check();
    if let Some(error) = builder.range_error {
        return Err(Error::usage(format!("{}: {error}", path.display())));
    }
    builder.problems.into_result(path, text)?;
    let mut prepared = builder.prepared;
    if let Some(file) = context.file {
        prepared.file = file.canonicalize().ok();
        let task_file = file.file_name().and_then(|name| name.to_str()).map(str::to_owned);
        let mut description = Description { task_file, ..Description::default() };
        context.overrides.inspect(|overrides| description.add_overrides(overrides));
        prepared.description = Some(description);
    }
    super::grids::sign(&mut prepared);
    Ok(prepared)
}

/// The program that runs a script.
fn interpreter(extension: &str, text: &str) -> Option<&'static str> {
    Some(match extension {
        "py" => "python3",
        "sh" | "bash" if text.starts_with("#!") && text.lines().next()?.contains("bash") => "bash",
        "sh" => "sh",
        "bash" => "bash",
        "R" | "r" => "Rscript",
        "pl" => "perl",
        "jl" => "julia",
        "js" => "node",
        "rb" => "ruby",
        _ => return None,
    })
}
