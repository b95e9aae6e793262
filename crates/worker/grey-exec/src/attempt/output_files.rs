//! The output files of an attempt that has ended, and their effect on its outcome.

use std::time::Instant;

use grey_agent::CapturedFile;
use grey_core::limits::MESSAGE_BYTES;
use grey_core::{NoteKind, Outcome};

use super::{Running, over_limit};
use crate::directory::held::HELD_HOURS;
use crate::inputs::baseline::Baseline;
use crate::inputs::kept::Survey;
use crate::output::collect::{Collected, Refusal, collect};
use crate::output::places::keeps_all;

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
        let spec = &self.execution.spec;
        let kept = &self.ground.inputs.kept;
        let begun = Instant::now();
        let mut baseline = Baseline::read(self.directory);
        baseline.untouched = kept.survey(self.execution.attempt, self.directory);
        let collected = collect(self.directory, spec, &baseline, self.left_bytes(), !self.may_begin_again);
        let is_whole = collected.as_ref().is_ok_and(|collected| collected.left_out.is_none());
        if keeps_all(spec) && !is_whole {
            self.held_at = Some(self.ground.work.hold(self.execution.attempt));
        }
        let mut collected = collected?;
        if !collected.may_have_inputs {
            let survey = Survey { untouched: baseline.untouched, job: self.execution.job.clone(), begun };
            kept.surveyed(self.execution.attempt, survey);
        }
        self.changes = collected.changes.take();
        self.private_outputs = collected.private.take();
        Ok(collected)
    }

    /// Adds the place where the files of an attempt stay, if its result lacks some.
    pub(super) fn with_held_files(&self, message: String) -> String {
        let Some(path) = &self.held_at else { return message };
        let place = format!("; its worker holds its files for {HELD_HOURS} hours in {}", path.display());
        // A long message is cut, and the place must not be.
        let end = message.floor_char_boundary(MESSAGE_BYTES.saturating_sub(place.len()));
        format!("{}{place}", message.get(..end).unwrap_or_default())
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
            Ok(mut collected) if status == 0 && self.held_at.is_some() => {
                let message = self.say(collected.left_out.take());
                (collected.files, (Outcome::OutputRefused, message))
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
