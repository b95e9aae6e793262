//! The threads that verify workers' reports. Hashing one report would block the control thread for too long.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;

use grey_node::error::NodeError;
use grey_node::spawn::spawn;
use grey_replica::UncheckedReport;

use crate::messages::Message;

/// One thread and its queue. The server limits the number of unverified reports per worker.
struct Checker {
    reports: Sender<Box<UncheckedReport>>,
    handle: JoinHandle<()>,
}

pub(crate) struct Checkers(Vec<Checker>);

impl Checkers {
    /// Starts the threads. They send their results to the control thread.
    pub(crate) fn start(control: &Sender<Message>) -> Result<Checkers, NodeError> {
        let start = |name| {
            let ((reports, unchecked), control) = (channel(), control.clone());
            let handle = spawn(name, move || verify(&unchecked, &control))?;
            Ok(Checker { reports, handle })
        };
        ["check-1", "check-2"].into_iter().map(start).collect::<Result<_, _>>().map(Checkers)
    }

    /// Queues a report. All reports of a worker go to the same thread, which keeps their order.
    pub(crate) fn verify(&self, report: Box<UncheckedReport>) -> Result<(), NodeError> {
        let [first, ..] = report.node().0;
        let checker = self.0.get(usize::from(first) % self.0.len().max(1));
        let sent = checker.and_then(|checker| checker.reports.send(report).ok());
        sent.ok_or(NodeError::ThreadEnded("check"))
    }
}

impl Drop for Checkers {
    fn drop(&mut self) {
        for Checker { reports, handle } in self.0.drain(..) {
            drop(reports);
            // A thread that panicked has ended the process.
            drop(handle.join());
        }
    }
}

fn verify(reports: &Receiver<Box<UncheckedReport>>, control: &Sender<Message>) {
    while let Ok(report) = reports.recv() {
        if control.send(Message::ReportChecked(Box::new(report.verify()))).is_err() {
            return;
        }
    }
}
