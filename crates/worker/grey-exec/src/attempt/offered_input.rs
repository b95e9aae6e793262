//! The effect that the standard input of a client has on the result of an attempt.

use grey_core::{OfferedInput, Outcome};

use super::Running;
use crate::protocol::input_record::InputRecord;

const WITHHELD: &str = "the task has read its standard input, which a cached, verified, detached or repeated task gets \
                        only with --stdin; add `--stdin -` to send it, or `< /dev/null` if the task needs none";
const LOST: &str = "the task has read its standard input, but the command that was sending it is gone or could not repeat \
                    it; `--stdin -` stores the input before the task starts";

impl Running<'_> {
    /// The record of an attempt with offered input. One that never ran has none.
    pub(super) fn input_record(&self) -> Option<InputRecord> {
        self.execution.spec.options.offered_input?;
        InputRecord::read(&self.directory.path).ok()
    }

    /// The outcome of an attempt that has asked for input which it could not get.
    pub(super) fn starved(&self) -> Option<(Outcome, String)> {
        let offered = self.execution.spec.options.offered_input?;
        match self.input_record() {
            Some(InputRecord { is_starved: false, .. }) => None,
            Some(_) if offered == OfferedInput::Withheld => {
                Some((Outcome::InputRefused, WITHHELD.to_owned()))
            }
            Some(_) => Some((Outcome::InputRefused, LOST.to_owned())),
            None => {
                Some((Outcome::Infrastructure, "the record of the task's standard input is lost".to_owned()))
            }
        }
    }
}
