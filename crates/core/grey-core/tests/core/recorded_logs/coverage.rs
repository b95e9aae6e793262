//! The commands and task options that a log has used with success.

use std::collections::BTreeSet;

use grey_core::{Applied, Command, Effect, HistoryRecord, TaskOptions, TaskSpec};

/// The names of commands and options.
pub type Names = BTreeSet<String>;

/// Every command and every option that this version declares.
pub fn declared() -> Names {
    let commands = Command::NAMES.iter().map(|name| (*name).to_owned());
    commands.chain(options_with(&TaskOptions::default(), "None")).collect()
}

/// Those of an entry, also the options that the state has set. Empty if the entry was refused.
pub fn used_by(command: &Command, applied: &Applied) -> Names {
    if applied.answer.is_err() {
        return Names::new();
    }
    let mut specs: Vec<&TaskSpec> = Vec::new();
    let mut names = Names::from([name_of(command)]);
    match command {
        Command::Requested(body) => drop(names.insert(name_of(&body.command))),
        Command::Submit(body) => specs.extend(body.groups.iter().map(|group| &group.spec)),
        _ => {}
    }
    specs.extend(specs_of(applied));
    let options = specs.into_iter().map(|spec| &*spec.options).filter(|options| !options.is_empty());
    names.extend(options.flat_map(|options| options_with(options, "Some")));
    names
}

/// The specifications in assignments and in records of jobs. Only they show the options that the state has set.
fn specs_of(applied: &Applied) -> Vec<&TaskSpec> {
    let mut specs: Vec<&TaskSpec> = Vec::new();
    for effect in &applied.effects {
        match effect {
            Effect::Assign(assignment) => specs.push(&assignment.spec),
            Effect::History(HistoryRecord::Job(_, job)) => {
                specs.extend(job.groups.iter().map(|group| &group.1))
            }
            _ => {}
        }
    }
    specs
}

/// The highest level among the options in the effects of an entry.
pub fn level_of_effects(applied: &Applied) -> u16 {
    specs_of(applied).into_iter().map(|spec| spec.options.feature_level()).max().unwrap_or(0)
}

fn name_of(command: &Command) -> String {
    format!("{command:?}").chars().take_while(char::is_ascii_alphanumeric).collect()
}

/// The options whose value is this variant of `Option`. Only `Debug` names every field.
fn options_with(options: &TaskOptions, variant: &str) -> Vec<String> {
    let text = format!("{options:#?}");
    let fields = text.lines().filter_map(|line| line.strip_prefix("    ")?.split_once(": "));
    let own = fields.filter(|(name, value)| !name.starts_with(' ') && value.starts_with(variant));
    own.map(|(name, _)| name.to_owned()).collect()
}
