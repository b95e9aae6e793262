//! Jobs and their tasks, from the submission to the end.

mod after_jobs;
mod cancel;
mod entering;
mod expansion;
mod gang;
mod gate;
mod invariants;
mod kept_spec;
mod requeue;
mod result_cache;
mod rows;
mod saved_state;
mod stages;
mod submission;
mod submit;
mod tally;
mod timeout;
mod transitions;
pub mod validate;

pub use after_jobs::*;
pub use cancel::*;
pub use expansion::*;
pub use gang::*;
pub use gate::*;
pub(crate) use invariants::*;
pub(crate) use kept_spec::*;
pub use requeue::*;
pub use result_cache::*;
pub use rows::*;
pub use saved_state::*;
pub use stages::*;
pub use submission::*;
pub use tally::*;
pub use timeout::*;
pub(crate) use transitions::*;
