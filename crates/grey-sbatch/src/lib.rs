//! The language of Slurm's commands: options, `#SBATCH` lines, and their values. Slurm's commands on Grey and the drafts
//! of task files read scripts with it.

mod array;
mod error;
mod getopt;
mod job_options;
mod script;
mod shape;
pub mod values;

pub use array::{Array, ranges_text};
pub use error::OptionError;
pub use getopt::{Given, Operands, Parsed, parse};
pub use job_options::{Condition, Gpus, JobOptions, Memory, SBATCH_OPTIONS, SRUN_OPTIONS, Warning};
pub use script::{directives, ignored_directive};
pub use shape::Shape;
