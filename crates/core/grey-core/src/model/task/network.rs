//! Networks of tasks at the isolation level `full`.

use serde::{Deserialize, Serialize};

use super::spec::TaskSpec;

/// The network of a task at the isolation level `full`, narrowest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TaskNetwork {
    /// No network, not even loopback addresses.
    None,
    /// A network of its own, with a gateway to public addresses.
    Internet,
    /// The network of its worker.
    Host,
}

impl TaskNetwork {
    pub const ALL: [TaskNetwork; 3] = [TaskNetwork::None, TaskNetwork::Internet, TaskNetwork::Host];

    /// The name in the API.
    pub fn name(self) -> &'static str {
        match self {
            TaskNetwork::None => "none",
            TaskNetwork::Internet => "internet",
            TaskNetwork::Host => "host",
        }
    }
}

/// Why a worker cannot give tasks the network `internet`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NetworkObstacle {
    /// The system has no network devices for programs, or Grey may not use them.
    NoDevice,
    /// The system refuses another step.
    Refused,
}

impl NetworkObstacle {
    /// The obstacle and its remedy, for people.
    pub fn explanation(self) -> &'static str {
        match self {
            NetworkObstacle::NoDevice => {
                "Grey cannot open /dev/net/tun; load the kernel module `tun`, and let Grey's user read and write the device"
            }
            NetworkObstacle::Refused => "the system does not let Grey give a task its own network",
        }
    }
}

impl TaskSpec {
    /// The network of the task at the isolation level `full`.
    pub fn network(&self) -> TaskNetwork {
        match (self.options.host_network, self.options.internet) {
            (Some(()), _) => TaskNetwork::Host,
            (None, Some(())) => TaskNetwork::Internet,
            (None, None) => TaskNetwork::None,
        }
    }
}
