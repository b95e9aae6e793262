//! Requests of users, which become commands. Clients check with this code what every server checks.

mod calendar;
mod changes;
mod data;
mod devices;
mod following;
pub mod image;
mod item_inputs;
mod items;
pub mod memory;
mod outputs;
mod parse;
mod placeholders;
mod placement;
mod rejection;
mod scripts;
mod shell_line;
mod stage_range;
mod stages;
mod submission;
mod surroundings;
mod task;

pub use calendar::Calendar;
pub use changes::TaskChanges;
pub use data::{DATA_LABEL_PREFIX, DATA_PREFIX, DataName, InvalidDataName};
pub use devices::devices;
pub use grey_core::{
    Change, DOWNLOAD_CACHE_MOUNT, Definition, GPU_MODEL_LABEL, GpuNeeds, IN_PLACE, InputDifference,
    InputRole, Items, NEWEST_FEATURE_LEVEL, ProgramDifference, RUN_AS_VARIABLE, SandboxLevel, Source,
    StageSubmission, Submit, TaskSpec, Tier, amount, input_differences, input_role, is_environment_layer,
    is_place, limits, program_differences,
};
pub use items::{INDEX_VARIABLE, ListedItem, MAX_ITEM_LINE_BYTES, UnusablePath, names_index, parse_item};
pub use parse::{named, ranges, refuse, value};
pub use placeholders::{
    PATH_PLACEHOLDERS, PathTemplate, PlaceholderError, fill_in, has_placeholder, variable_of_column,
};
pub use placement::{named_partition, worker_set};
pub use rejection::{placed, rejected};
pub use scripts::script_words;
pub use shell_line::{ShellLineError, quote_placeholders};
pub use stage_range::{StageRange, StageRangeError};
pub use stages::{earlier_job, stages_in_order};
pub use submission::{
    BUILDS_LABEL, COMMIT_LABELS, GAPS_LABELS, JobFields, LAYOUT_LABELS, PROJECT_LABEL, TaskGroup, check_job,
    checked, checked_as_released, listed, positions, push, submission,
};
pub use task::{TenantSettings, directory, input, must_be_repeatable, uncovered_input};
