//! The parts of a task that decide which workers can run it.

use std::sync::Arc;

use grey_proof::Digest;

use super::abilities::Architecture;
use super::constraint::{Constraints, Devices};
use super::gpu::GpuNeeds;
use super::mounts::TaskMounts;
use super::options::RequiredOptions;
use super::parts::Needs;
use super::placement::PlacementRules;
use super::spec::TaskSpec;

/// Everything that selects a task's workers, apart from its amounts. Tasks with an equal one suit the same workers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WorkerChoice<'a> {
    pub(crate) options: RequiredOptions,
    pub(crate) devices: &'a [Devices],
    pub(crate) gpu: GpuNeeds<'a>,
    pub(crate) constraints: &'a Constraints,
    pub(crate) placement: Option<&'a Arc<PlacementRules>>,
    pub(crate) architecture: Option<Architecture>,
    pub(crate) mounts: Option<&'a TaskMounts>,
    pub(crate) avoided_nodes: Option<&'a [Digest]>,
}

impl TaskSpec {
    #[inline]
    pub(crate) fn worker_choice(&self) -> WorkerChoice<'_> {
        let Needs {
            devices,
            gpu,
            constraints,
            placement,
            architecture,
            avoided_nodes,
            // Amounts are compared with a worker's room.
            resources: _,
            // A worker that has the ability for one of these takes any value.
            isolation: _,
            is_separated: _,
            network_rule: _,
            gang: _,
            warning: _,
            // These exclude no worker.
            sized_pools: _,
            reexecutions: _,
        } = self.needs();
        let (options, mounts) = (self.options.required(), self.options.mounts.as_ref());
        WorkerChoice { options, devices, gpu, constraints, placement, architecture, mounts, avoided_nodes }
    }

    /// Whether both tasks require the same of a worker, apart from their resources.
    pub(crate) fn is_of_same_kind(&self, other: &TaskSpec) -> bool {
        self.executor == other.executor && self.worker_choice() == other.worker_choice()
    }

    /// Whether this task suits every worker that `other` suits, because it is of the same kind and no larger.
    pub(crate) fn suits_workers_of(&self, other: &TaskSpec) -> bool {
        self.resources.fits(&other.resources) && self.is_of_same_kind(other)
    }
}
