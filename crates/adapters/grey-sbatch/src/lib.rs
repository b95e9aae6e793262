//! The language of Slurm's commands: options, `#SBATCH` lines, and their values.

mod array;
mod error;
mod features;
mod getopt;
mod host_lists;
mod job_options;
mod script;
mod shape;
mod step_tables;
mod tables;
pub mod values;

pub use array::{Array, ranges_text};
pub use error::OptionError;
pub use features::Features;
pub use getopt::{Given, Operands, Parsed, parse, synopses};
pub use job_options::{Condition, Gpus, JobOptions, Memory, Warning};
pub use script::{directives, ignored_directive};
pub use shape::Shape;
pub use tables::{SALLOC_OPTIONS, SBATCH_OPTIONS, SRUN_OPTIONS};
