//! Changes of the worker's labels while it runs.

use grey_core::{FromWorker, TIME_LEFT_LABEL};

use super::{Agent, Link, Output};

impl Agent {
    /// Switches to other labels, sorted by key. The worker has to announce them first.
    pub fn has_labels(&mut self, labels: Vec<(String, String)>) {
        if self.options.labels != labels {
            self.options.labels = labels;
            self.link = Link::Down;
        }
    }

    /// Asks only for tasks that are expected to end within this time from now.
    pub fn ends_after(&mut self, time_us: u64) {
        self.deadline_us = Some(self.now_us.saturating_add(time_us));
        self.link = Link::Down;
        // An announcement that has not left yet must not offer the worker without its deadline.
        self.outputs.retain(|output| !matches!(output, Output::Send(FromWorker::Register(_))));
    }

    pub(super) fn announced_labels(&self) -> Vec<(String, String)> {
        let mut labels = self.options.labels.clone();
        if let Some(deadline_us) = self.deadline_us {
            labels.push((
                TIME_LEFT_LABEL.to_owned(),
                (deadline_us.saturating_sub(self.now_us) / 1_000).to_string(),
            ));
            labels.sort();
        }
        labels
    }
}
