//! The data sets of tasks. Only a cluster or a bundle knows their files, so a request gets those later.

use std::path::{Path, PathBuf};

use grey_api::TaskRequest;
use grey_document::problems::shown;
use grey_inputs::Error;
use grey_request::{DATA_PREFIX, DataName};

use super::super::local_inputs::plain;
use super::super::released::Rules;
use super::{Builder, Entry, Input, at};
use crate::keys::options::Options;

/// A data set that a task gets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataInput {
    /// The position of the task in the request.
    pub task: usize,
    pub name: DataName,
    /// Its path in the working directory.
    pub place: String,
    /// The path at which this machine has its copy, if it has one.
    pub local: PathBuf,
    /// The root of the project that gives it to its tasks, if one does.
    pub project: Option<PathBuf>,
}

/// A data set with its path in the working directory.
pub(super) type Placed = (DataName, String);

impl Input {
    /// The data set that it names, if it names one.
    fn data(&self) -> Option<Result<Placed, Error>> {
        let text = self.path.as_deref()?.strip_prefix(DATA_PREFIX)?;
        let name = match text.parse::<DataName>() {
            Ok(name) => name,
            Err(error) => {
                let hint = format!("a file of that name is `./{DATA_PREFIX}{}`", shown(text));
                return Some(Err(Error::usage(error.to_string()).hint(hint)));
            }
        };
        let place = self.to.as_deref().map_or_else(|| name.name.clone(), plain);
        if place.is_empty() || self.to.as_deref().is_some_and(leaves_directory) {
            let error = Error::usage(format!("the data set {name} needs a path below the working directory"));
            return Some(Err(error.hint("write one such as data/raw")));
        }
        Some(Ok((name, place)))
    }

    fn place(&self) -> Option<String> {
        self.to.as_ref().or(self.path.as_ref()).or(self.from.as_ref()).map(|place| plain(place))
    }
}

fn leaves_directory(path: &str) -> bool {
    path.starts_with('/') || path.split('/').any(|name| name == "..")
}

impl Builder<'_> {
    /// Moves the data sets out of the inputs of a task. Unlike files, they leave a command its project.
    pub(super) fn take_data(&mut self, position: usize, entry: &mut Entry) {
        // Earlier releases took such a name for a file.
        if self.rules == Rules::Released {
            return;
        }
        for (number, input) in core::mem::take(&mut entry.inputs).into_iter().enumerate() {
            match input.data() {
                None => entry.inputs.push(input),
                Some(Ok(placed)) => entry.data.push(placed),
                Some(Err(error)) => self.refuse(&at(position, &["inputs".into(), number.into()]), error),
            }
        }
    }

    /// Adds the data sets of the project, except at the paths for which the task has inputs of its own.
    pub(super) fn add_project_data(&mut self, position: usize, entry: &mut Entry, options: &Options) {
        if let Some(defaults) = self.project_defaults
            && (!options.contains_key("project") || defaults.gives_project(options))
        {
            for (place, name) in defaults.data() {
                let has_own = entry.data.iter().any(|(_, own)| own == place)
                    || entry.inputs.iter().any(|input| input.place().as_ref() == Some(place));
                if !has_own {
                    entry.data.push((name.clone(), place.clone()));
                }
            }
        }
        entry.data.sort_by(|(_, left), (_, right)| Path::new(left).cmp(Path::new(right)));
        entry.data.dedup();
        for [(outer_name, outer), (inner_name, inner)] in entry.data.array_windows() {
            if Path::new(inner).starts_with(outer) {
                let message =
                    format!("the data sets {outer_name} and {inner_name} would share `{}`", shown(outer));
                self.refuse(
                    &at(position, &["inputs".into()]),
                    Error::usage(message).hint("give each its own path"),
                );
            }
        }
    }

    /// Notes the data sets of the task that the request gets next.
    pub(super) fn note_data(&mut self, data: Vec<Placed>, task: &TaskRequest) {
        if data.is_empty() {
            return;
        }
        let sent = self.prepared.inputs.project_of(task).map(|(project, _)| project);
        let of_defaults = self.project_defaults.filter(|defaults| defaults.has_file());
        for (name, place) in data {
            let top = match (&sent, of_defaults) {
                (Some(sent), _) => sent.clone(),
                (None, Some(defaults)) if defaults.data().contains_key(&place) => defaults.root().to_owned(),
                (None, _) => self.directory.to_owned(),
            };
            self.prepared.inputs.preview_data(&place, format!("{DATA_PREFIX}{name}"));
            let local = top.join(&place);
            let giver = of_defaults.filter(|defaults| defaults.data().get(&place) == Some(&name));
            let project = giver.map(|defaults| defaults.root().to_owned());
            self.prepared.data.push(DataInput { task: self.positions.len(), name, place, local, project });
        }
    }
}
