//! The part of a result that only cached tasks have.

use std::io;

use grey_core::limits::PATH_LIST_BYTES;
use grey_core::{Architecture, Outcome, ReadCheck, Reads, ResultFields, TimeOrder};

use super::{Running, bounded, separation};
use crate::directory::WORK;
use crate::output::file::shown;
use crate::output::places::has_project;
use crate::reads::input_use::InputUse;
use crate::reads::sight::Sight;
use crate::user::Identity;

impl Running<'_> {
    fn sight(&self) -> io::Result<Sight<'_>> {
        let options = &self.execution.spec.options;
        let separator = separation::separator(self.ground, self.execution).ok().flatten();
        if options.run_as.is_some() || (separator.is_none() && options.full_isolation.is_none()) {
            return Ok(Sight::Account(options.run_as.as_ref()));
        }
        if let Some(user) = self.execution.spec.attempt_facts().user {
            return Ok(Sight::TenantUser(Identity { user, groups: Vec::new() }));
        }
        match separator {
            Some(separator) => Ok(Sight::Separated(separator.covered_paths(&self.execution.tenant)?)),
            None => Ok(Sight::Full),
        }
    }

    fn reads(&self) -> Reads {
        let spec = &self.execution.spec;
        if !spec.is_watched() {
            return Reads::NONE;
        }
        let sight = match self.sight() {
            Ok(sight) => sight,
            Err(error) => {
                let reason = format!("its worker cannot tell which files it has seen: {error}");
                return Reads { not_cached: Some(reason), ..Reads::NONE };
            }
        };
        let mut reads = self.ground.inspector.reads_of(self.directory, self.ground.accounts, &sight);
        // At this level, a task sees only the machine's programs, even in `/usr/local`.
        if spec.options.full_isolation.is_some() {
            reads.are_undeclared = false;
        }
        reads
    }

    fn time_order(&self) -> Option<Box<TimeOrder>> {
        let spec = &self.execution.spec;
        let mut order = spec.options.time_order.clone()?;
        // The shim of an earlier version does not look for build files.
        if spec.is_watched()
            && self.ground.shim_client.takes_new_plans()
            && let Some(found) = InputUse::of(self.directory)
        {
            order.may_matter = found.uses_times;
        }
        Some(order)
    }

    /// The paths in its working directory that a task without a project has looked for in vain.
    fn missing_inputs(&self) -> Vec<String> {
        let spec = &self.execution.spec;
        if !spec.is_watched() || has_project(spec) || !spec.takes_command_results() {
            return Vec::new();
        }
        let work = self.directory.path.join(WORK);
        let missed = InputUse::of(self.directory).unwrap_or_default().missed;
        let mut paths = Vec::from_iter(missed.into_iter().filter_map(|path| String::from_utf8(path).ok()));
        // Programs look for their own outputs before they write them.
        paths.retain(|path| work.join(path).symlink_metadata().is_err());
        paths
    }

    /// Fails an attempt that has looked for a file which its submitter has. In a shell, it would have found that file.
    pub(super) fn with_absent_file(&self, outcome: Outcome, message: String) -> (Outcome, String) {
        let Outcome::Exited(status) = outcome else { return (outcome, message) };
        let Some(absent) = &self.execution.spec.options.absent_files else { return (outcome, message) };
        let Some(path) = self.missing_inputs().into_iter().find(|path| absent.contains(path)) else {
            return (outcome, message);
        };
        let cause = format!(
            "the task has looked for `{}`, which your project has, but it got only its inputs; send that with --in or \
             `inputs`, or the whole project with --project or `project`",
            shown(path.as_bytes())
        );
        match status {
            0 => (Outcome::InputRefused, format!("{cause}; --no-defaults runs it without")),
            _ => (outcome, format!("exit code {status}; {cause}")),
        }
    }

    /// The facts that decide whether the result of a cached task can be used again.
    pub(super) fn facts_for_cache(&self, outcome: Outcome) -> ResultFields {
        let spec = &self.execution.spec;
        let reads = match spec
            .options
            .read_check
            .filter(|_| matches!(outcome, Outcome::Exited(_) | Outcome::Signaled(_)))
        {
            None => return ResultFields::default(),
            Some(_) if self.has_dropped_outputs => {
                Some(Reads { not_cached: Some("it has dropped output files".to_owned()), ..Reads::NONE })
            }
            Some(ReadCheck::Off) => None,
            Some(_) => Some(self.reads()),
        };
        let fit =
            |reads: Reads| Box::new(Reads { not_cached: reads.not_cached.as_deref().map(bounded), ..reads });
        let mut missing_inputs = self.missing_inputs();
        let mut size_bytes = 0;
        missing_inputs.retain(|path| {
            size_bytes += path.len() + 1;
            size_bytes <= PATH_LIST_BYTES
        });
        ResultFields {
            missing_inputs: (!missing_inputs.is_empty()).then(|| missing_inputs.into()),
            architecture: Some(Architecture::named(std::env::consts::ARCH)),
            reads: reads.map(fit),
            time_order: self.time_order(),
            ..ResultFields::default()
        }
    }
}
