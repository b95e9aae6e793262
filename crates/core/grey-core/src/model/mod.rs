//! The values that all features share: ids, limits, specifications, results, records and effects. Nothing here reads the
//! state.

pub mod amount;
mod attempt;
mod certified_tier;
mod confirmed_time;
mod effect;
mod entering;
mod gpu_series;
mod history;
mod ids;
mod interruption;
mod level;
pub mod limits;
mod note;
mod range_set;
mod rate;
mod rejection;
mod series;
mod statement;
mod tagged;
mod task;
mod tolerance;
mod unix_user;
mod verdict;

pub use attempt::*;
pub use certified_tier::*;
pub use confirmed_time::*;
pub use effect::*;
pub use entering::*;
pub use gpu_series::*;
pub use history::*;
pub use ids::*;
pub use interruption::*;
pub use level::*;
pub use note::*;
pub use range_set::*;
pub use rate::*;
pub use rejection::*;
pub use series::*;
pub use statement::*;
pub(crate) use tagged::*;
pub use task::*;
pub use tolerance::*;
pub use unix_user::*;
pub use verdict::*;
