//! Tenants stay apart. No tenant can cancel a job of another one, or learn that the job exists. A tenant whose work has
//! ended holds nothing.

use grey_core::{Rejection, Resources, State};

use super::Checker;
use crate::fact::{Fact, Told, Wish};

pub struct Separation;

/// The first tenant that holds something although no job is left.
fn remainder(state: &State) -> Option<String> {
    state.tenants().iter().find_map(|(tenant, row)| {
        let held = (row.queued_tasks, row.held_tasks, row.usage);
        let (charged, stored) = (state.tenant_service(*tenant).charged, state.stored_by(*tenant).total());
        let is_empty = held == (0, 0, Resources::default()) && charged == 0 && stored == 0;
        (!is_empty).then(|| {
            format!("tenant {tenant} has no job and holds {held:?}, {charged} of service and {stored} B of content")
        })
    })
}

impl Checker for Separation {
    fn promise(&self) -> &'static str {
        "tenants-stay-apart"
    }

    fn observe(&mut self, _at_us: u64, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::Answered { wish: Wish::CancelForeign(body), told, .. } => match told {
                Told::Applied(Err(Rejection::UnknownJob(_))) => Ok(()),
                told => Err(format!(
                    "tenant {} was answered {told:?} about {:?} of another one",
                    body.tenant, body.target
                )),
            },
            Fact::Final { state, .. } if state.jobs().is_empty() => remainder(state).map_or(Ok(()), Err),
            _ => Ok(()),
        }
    }
}
