//! Passes notices to the program as they arise.

use grey_api::Observer;
use grey_client::{Bar, Listener, Notice, NoticeKind, Reporter};

use crate::frames::{self, Said};

pub struct StepReporter;

impl Reporter for StepReporter {
    fn report(&self, notice: Notice<'_>) {
        // The step ends anyway if its program does not listen.
        drop(frames::print(frames::NOTICE, &Said::of(notice)));
    }

    fn listener(&self) -> Listener {
        Box::new(|notice| StepReporter.report(notice))
    }

    fn observer(&self) -> Option<Observer> {
        None
    }

    /// The program adds it to the error that follows.
    fn build_log(&self, text: &str) {
        let said =
            Said { kind: "BuildLog".to_owned(), ..Said::of(Notice { kind: NoticeKind::Status, text }) };
        drop(frames::print(frames::NOTICE, &said));
    }

    fn shows_progress(&self) -> bool {
        false
    }

    fn has_output(&self) -> bool {
        false
    }

    fn progress(&self, _text: &str) {}

    fn bars(&self, _bars: &[Bar], _footer: &str) {}

    fn clear_progress(&self) {}
}
