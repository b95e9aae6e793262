//! The flags that set keys of tasks. They come from the table of task options, and each command takes some of them.

use std::marker::PhantomData;
use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use grey_taskfile::{FlaggedTask, TaskFlag, task_flags};
use serde_json::Value as Json;

/// The flags that a command takes.
pub trait FlagSet {
    fn has(flag: &TaskFlag) -> bool;
}

pub struct AllFlags;

impl FlagSet for AllFlags {
    fn has(_: &TaskFlag) -> bool {
        true
    }
}

pub struct SubmitFlags;

impl FlagSet for SubmitFlags {
    fn has(flag: &TaskFlag) -> bool {
        flag.overrides_file()
    }
}

pub struct RerunFlags;

impl FlagSet for RerunFlags {
    fn has(flag: &TaskFlag) -> bool {
        flag.changes_rerun()
    }
}

pub struct TaskArguments<Set = AllFlags>(pub FlaggedTask, PhantomData<Set>);

fn argument(flag: TaskFlag) -> Arg {
    let action = if flag.is_repeated() { ArgAction::Append } else { ArgAction::Set };
    let mut argument = Arg::new(flag.long()).long(flag.long()).short(flag.short()).action(action);
    argument = argument.value_name(flag.value_name()).help(flag.help()).help_heading(flag.subject());
    if let Some(value) = flag.value_alone() {
        argument = argument.num_args(0..=1).require_equals(true).default_missing_value(value);
    }
    if flag.takes_path() {
        return argument.value_parser(value_parser!(PathBuf));
    }
    argument.value_parser(move |text: &str| flag.parse(text))
}

impl<Set: FlagSet> clap::Args for TaskArguments<Set> {
    fn augment_args(command: Command) -> Command {
        command.args(task_flags().into_iter().filter(Set::has).map(argument))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<Set: FlagSet> clap::FromArgMatches for TaskArguments<Set> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut arguments = TaskArguments(FlaggedTask::default(), PhantomData);
        arguments.update_from_arg_matches(matches).map(|()| arguments)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        for flag in task_flags().into_iter().filter(Set::has) {
            if flag.takes_path() {
                let paths = matches.get_many::<PathBuf>(flag.long()).into_iter().flatten();
                paths.for_each(|path| self.0.add_path(flag, path.clone()));
            } else {
                let values = matches.get_many::<Json>(flag.long()).into_iter().flatten();
                values.for_each(|value| self.0.add(flag, value.clone()));
            }
        }
        Ok(())
    }
}
