//! The output files of an attempt that has ended, and their effect on its outcome.

use grey_agent::CapturedFile;
use grey_core::{NoteKind, Outcome};

use super::{Running, over_limit};
use crate::output::collect::{Collected, Refusal, collect};

fn lost(refusal: &Refusal) -> (NoteKind, String) {
    let why = match refusal {
        Refusal::Refused(why) => why.clone(),
        Refusal::Failed(error) => error.to_string(),
    };
    (NoteKind::FilesLeftOut, format!("its output files are lost: {why}"))
}

/// The notes of a task that has failed. It has said enough if it has lost nothing.
fn losses(collected: &mut Collected) -> Vec<(NoteKind, String)> {
    let dropped = collected.dropped.drain(..).filter(|(kind, _)| *kind != NoteKind::CachesSkipped);
    collected.left_out.take().into_iter().chain(dropped).collect()
}

impl Running<'_> {
    fn take_files(&mut self) -> Result<Collected, Refusal> {
        let mut collected =
            collect(self.directory, &self.execution.spec, self.left_bytes(), !self.may_begin_again)?;
        self.changes = collected.changes.take();
        self.private_outputs = collected.private.take();
        Ok(collected)
    }

    /// The output files of a program that was stopped. Its outcome stays, and `message` gets the reason if they are lost.
    pub(super) fn collect_rest(&mut self, message: &mut String) -> Vec<CapturedFile> {
        let (notes, files) = match self.take_files() {
            Ok(mut collected) => (losses(&mut collected), collected.files),
            Err(refusal) => (vec![lost(&refusal)], Vec::new()),
        };
        message.extend(notes.into_iter().map(|note| format!("; {}", self.say([note]))));
        files
    }

    /// The output files of a program that exited, and the outcome and message to report.
    pub(super) fn collect(&mut self, status: u8) -> (Vec<CapturedFile>, (Outcome, String)) {
        let is_strict = self.execution.spec.options.best_effort_outputs.is_none();
        match self.take_files() {
            Ok(mut collected) if collected.is_over_limit && is_strict => {
                let message = format!("{}; {}", over_limit(self.execution), self.say(losses(&mut collected)));
                (collected.files, (Outcome::OutputLimit, message))
            }
            Ok(Collected { files, missing: Some(why), .. }) if status == 0 && is_strict => {
                (files, (Outcome::OutputRefused, why))
            }
            Ok(mut collected) => {
                self.has_dropped_outputs =
                    !is_strict && (collected.is_over_limit || collected.missing.is_some());
                let mut message = match status {
                    0 => self.say(collected.left_out.into_iter().chain(collected.dropped)),
                    _ => self.say(losses(&mut collected)),
                };
                message.extend(collected.is_over_limit.then(|| format!("; {}", over_limit(self.execution))));
                (collected.files, (Outcome::Exited(status), message))
            }
            Err(refusal) if !is_strict => {
                self.has_dropped_outputs = true;
                (Vec::new(), (Outcome::Exited(status), self.say([lost(&refusal)])))
            }
            Err(Refusal::Refused(message)) => (Vec::new(), (Outcome::OutputRefused, message)),
            Err(Refusal::Failed(error)) => {
                (Vec::new(), (Outcome::Infrastructure, format!("the outputs cannot be read: {error}")))
            }
        }
    }
}
