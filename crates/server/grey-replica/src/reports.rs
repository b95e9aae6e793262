//! Workers' reports before they enter the log. Hashing a report takes longer than heartbeats may wait, so its
//! verification is an output, like a durable write. The result is compared with the state again before the report is
//! proposed.

use grey_core::{CheckedReport, Command, Report, ReportAnswer, ReportCheck, ReportRefusal, WorkerMessage};
use grey_proof::Digest;

use crate::server::{Pending, Server, ServerOutput};
use crate::worker_monitor::Endings;

/// The maximum of one worker's reports in verification. A worker sends fewer at once.
const CHECKS_PER_WORKER: usize = 64;

/// A report to be verified. Those of one worker come back in the order in which they went out.
#[derive(Debug)]
pub struct UncheckedReport {
    node: Digest,
    number: u64,
    check: ReportCheck,
}

/// A report that was verified, for [`Server::report_checked`].
#[derive(Debug)]
pub struct ReportChecked {
    node: Digest,
    number: u64,
    checked: CheckedReport,
}

impl UncheckedReport {
    /// The node that sent the report.
    pub fn node(&self) -> Digest {
        self.node
    }

    /// Verifies the report. Any thread can do it.
    pub fn verify(self) -> ReportChecked {
        ReportChecked { node: self.node, number: self.number, checked: self.check.verify() }
    }
}

/// The reports of a session between their arrival and the log.
#[derive(Default)]
pub(crate) struct Reports {
    /// Number of the check and of the report, in order.
    checks: Vec<(u64, u64)>,
    /// The last report that was proposed.
    proposed: u64,
}

impl Server {
    /// Handles a worker's report.
    pub(crate) fn reported(&mut self, node: Digest, report: Report) {
        let known = self.sessions.get_mut(&node).filter(|known| {
            (known.incarnation, known.session) == (report.incarnation, report.session)
                && known.worker == Some(report.worker)
        });
        let Some(known) = known else {
            return self.unavailable(node, report.incarnation, report.session);
        };
        let (session, sequence, checks) = (report.session, report.sequence, &mut known.reports.checks);
        if checks.iter().any(|(_, checked)| *checked == sequence) {
            // The answer follows after its verification.
            return;
        }
        if checks.len() >= CHECKS_PER_WORKER {
            return self.end_session(node);
        }
        match ReportCheck::new(self.replica.state(), report, &known.key) {
            Ok(check) => {
                self.last_check += 1;
                let unchecked = UncheckedReport { node, number: self.last_check, check };
                // A report without hashing waits only if an earlier one does.
                let at_once = checks.is_empty() && unchecked.check.is_trivial();
                checks.push((unchecked.number, sequence));
                if at_once {
                    self.report_checked(unchecked.verify());
                } else {
                    self.outputs.push_back(ServerOutput::CheckReport(Box::new(unchecked)));
                }
            }
            Err(refusal) => self.refuse_report(node, session, sequence, refusal),
        }
    }

    /// Proposes a verified report, unless its session or this server's leadership has ended since.
    pub fn report_checked(&mut self, report: ReportChecked) {
        let ReportChecked { node, number, checked } = report;
        let Some(known) = self.sessions.get_mut(&node) else { return };
        let checks = &mut known.reports.checks;
        let Some(position) = checks.iter().position(|(check, _)| *check == number) else { return };
        checks.remove(position);
        let (session, sequence) = (known.session, checked.sequence());
        let report = match checked.confirm(self.replica.state()) {
            Ok(report) => report,
            Err(refusal) => return self.refuse_report(node, session, sequence, refusal),
        };
        let accepted = self.replica.state().workers().get(&report.worker).map_or(0, |row| row.last_sequence);
        if sequence > accepted.max(known.reports.proposed).saturating_add(1) {
            // An earlier report was refused, so the state would refuse this one.
            return self.answer_report(node, session, sequence, ReportAnswer::TooEarly);
        }
        known.reports.proposed = known.reports.proposed.max(sequence);
        let (worker, endings) = (report.worker, Endings::of(&report));
        let pending = Pending::Report { node, session, sequence, worker, endings };
        self.propose_own(pending, Command::Report(report));
    }

    fn refuse_report(&mut self, node: Digest, session: u64, sequence: u64, refusal: ReportRefusal) {
        let answer = match refusal {
            ReportRefusal::NotHeld(attempts) => ReportAnswer::NotHeld(attempts),
            ReportRefusal::Unregistered | ReportRefusal::BadSignature | ReportRefusal::Malformed => {
                ReportAnswer::Unregistered
            }
        };
        self.answer_report(node, session, sequence, answer);
    }

    pub(crate) fn answer_report(&mut self, node: Digest, session: u64, sequence: u64, answer: ReportAnswer) {
        self.send_in(node, session, WorkerMessage::Reported(sequence, answer));
    }
}
