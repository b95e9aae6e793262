//! The part of a result that only cached tasks have.

use std::io;

use grey_core::{Architecture, Outcome, ReadCheck, Reads, ResultFields};

use super::{Running, bounded, separation};
use crate::directory::KILLED_STRAGGLERS;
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
            Some(_) if self.directory.has(KILLED_STRAGGLERS) => {
                let reason = "its background processes were killed, so its result may be incomplete";
                Some(Reads { not_cached: Some(reason.to_owned()), ..self.reads() })
            }
            Some(_) => Some(self.reads()),
        };
        let fit =
            |reads: Reads| Box::new(Reads { not_cached: reads.not_cached.as_deref().map(bounded), ..reads });
        ResultFields {
            architecture: Some(Architecture::named(std::env::consts::ARCH)),
            reads: reads.map(fit),
            ..ResultFields::default()
        }
    }
}
