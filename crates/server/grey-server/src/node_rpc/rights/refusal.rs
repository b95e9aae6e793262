//! The reasons why a worker's request is refused. None of them depends on whether the cluster has a blob.

use grey_core::TaskId;
use grey_proof::Digest;
use tonic::{Code, Status};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("blob {0} is no input of an attempt that this worker holds")]
    NoInput(Digest),
    #[error("this worker holds no attempt that gets the output files of these tasks")]
    NoSources,
    #[error("this worker does not hold this attempt of task {0}")]
    NotHeld(TaskId),
    #[error("this worker holds no attempt, so it has no outputs to store")]
    HoldsNothing,
    #[error("the outputs exceed the {0} bytes that the output limits of their attempts allow")]
    OverLimit(u64),
    #[error("this worker names blob {0} as an output, and has not uploaded it")]
    NotUploaded(Digest),
    #[error("the outputs are invalid: {0}")]
    Invalid(String),
    /// The same request may pass later.
    #[error("{0}")]
    Undecided(String),
}

impl Refusal {
    pub(super) fn undecided(error: impl core::fmt::Display) -> Refusal {
        Refusal::Undecided(error.to_string())
    }
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Status {
        // Workers drop their connection after `PermissionDenied`, and wait for disk space after `ResourceExhausted`.
        let code = match refusal {
            Refusal::NoInput(_)
            | Refusal::NoSources
            | Refusal::NotHeld(_)
            | Refusal::HoldsNothing
            | Refusal::NotUploaded(_) => Code::NotFound,
            Refusal::OverLimit(_) => Code::OutOfRange,
            Refusal::Invalid(_) => Code::InvalidArgument,
            Refusal::Undecided(_) => Code::Unavailable,
        };
        Status::new(code, refusal.to_string())
    }
}
