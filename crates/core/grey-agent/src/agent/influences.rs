//! The flags that a worker signs for an attempt.

use grey_core::{AttemptResult, Entered, Influences, OfferedInput, limits};

use super::Held;

const ENTERED_WITHOUT_FLAG: &str = "somebody entered it, so it is not cached, and its proof names no inputs";

impl Held {
    /// Completes the influences that the executor has found, if the assignment has asked for them.
    pub(super) fn note_influences(&mut self, result: &mut AttemptResult) {
        let options = &self.context.spec.options;
        result.added.run_as = options.run_as.clone().map(Box::new);
        let found = result.added.influences.map_or(Entered::No, |influences| influences.entered);
        // The attempt that has written a checkpoint may have read the input.
        let is_streamed = options.offered_input == Some(OfferedInput::Streamed);
        let has_streamed_input =
            result.added.stdin_read_bytes.is_some() || (is_streamed && options.saved_state.is_some());
        result.added.influences = options.entered.map(|at_start| Influences {
            entered: at_start.max(found),
            has_channel: options.channel.is_some() || has_streamed_input,
            has_warning: options.warning.is_some(),
        });
        // The servers may be too old for flags. All of them need a manifest for a cache hit and for provenance.
        if found == Entered::Yes && options.entered.is_none() && self.manifest.take().is_some() {
            let message = &mut result.message;
            message.extend([if message.is_empty() { "" } else { "; " }, ENTERED_WITHOUT_FLAG]);
            message.truncate(message.floor_char_boundary(limits::MESSAGE_BYTES));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use grey_core::{JobId, Outcome, TaskId};
    use grey_proof::provenance::ManifestDigests;
    use grey_proof::{Digest, Flag};

    use super::*;
    use crate::agent::{HeldPhase, unstarted};
    use crate::contexts::GroupContext;

    fn held(entered: Option<Entered>) -> Held {
        let mut spec = grey_fixtures::task_spec();
        spec.options.entered = entered;
        let context = GroupContext {
            job: JobId(1),
            group: TaskId(1),
            tenant: "t".into(),
            spec: Arc::new(spec),
            stage: None,
            exec_key: Digest::ZERO,
            definition: None,
        };
        let manifest = Some(Box::new(ManifestDigests { program: Digest::ZERO, inputs: Digest::ZERO }));
        Held {
            context: Arc::new(context),
            assigned: (1, 1),
            timeout_ms: 1,
            devices: Vec::new(),
            phase: HeldPhase::Running,
            is_parked: false,
            input_wait_ms: 0,
            age: None,
            manifest,
        }
    }

    #[test]
    fn entered_attempt_gets_its_flag_or_else_loses_its_manifest() {
        for (at_start, is_entered, flag, has_manifest) in [
            (Some(Entered::No), false, Some(Flag::NotEntered), true),
            (Some(Entered::No), true, Some(Flag::Entered), true),
            (Some(Entered::Yes), false, Some(Flag::Entered), true),
            (Some(Entered::Unknown), false, None, true),
            (Some(Entered::Unknown), true, Some(Flag::Entered), true),
            (None, false, None, true),
            (None, true, None, false),
        ] {
            let (mut held, (mut result, _)) = (held(at_start), unstarted(Outcome::Exited(0), "", 0));
            result.added.influences = is_entered.then_some(Influences::ENTERED);
            held.note_influences(&mut result);
            assert_eq!(
                (result.flags().next(), held.manifest.is_some()),
                (flag, has_manifest),
                "{at_start:?}"
            );
            assert_eq!(result.added.influences.is_some(), at_start.is_some());
        }
    }
}
