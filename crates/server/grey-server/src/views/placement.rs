//! The rules of a task for its workers in words, and those that the workers do not meet.

use std::collections::BTreeSet;

use grey_core::{PlacementRules, State, TaskSpec, Worker, WorkerId, amount};

const SHOWN_NAMES: usize = 20;

/// The first names, and the number of the others.
pub(crate) fn some_of(names: impl ExactSizeIterator<Item = impl ToString>) -> String {
    let more = names.len().saturating_sub(SHOWN_NAMES);
    let shown = Vec::from_iter(names.take(SHOWN_NAMES).map(|name| name.to_string())).join(", ");
    if more == 0 { shown } else { format!("{shown} and {more} more") }
}

pub fn rules_in_words(rules: &PlacementRules) -> Vec<String> {
    let PlacementRules { workers, max_cpu_millicores, distinct, same_label, included } = rules;
    let names = |words: &str, names: &[String]| {
        (!names.is_empty()).then(|| format!("{words} {}", some_of(names.iter())))
    };
    let all = [
        names("only on", &workers.names),
        names("not on", &workers.avoided_names),
        (!workers.any_labels.is_empty()).then(|| format!("the labels {}", workers.labels_text())),
        max_cpu_millicores.map(|_| "a whole worker".to_owned()),
        distinct.then(|| "distinct workers".to_owned()),
        same_label.as_ref().map(|key| format!("the same label `{key}`")),
        names("a member on each of", included),
    ];
    all.into_iter().flatten().collect()
}

/// The first of a task's rules that no worker meets.
pub(super) fn unmet_rule(state: &State, spec: &TaskSpec) -> Option<String> {
    let none = |meets: &dyn Fn(&Worker) -> bool| !state.workers().values().any(meets);
    if let Some(name) = spec.partition()
        && state.partitions().any(|partition| partition.name == name)
        && none(&|worker| worker.partitions().any(|own| own == name))
    {
        return Some(format!("the partition `{name}` has no worker"));
    }
    let rules = spec.options.placement.as_ref()?;
    if none(&|worker| rules.workers.accepts_name(&worker.name)) {
        return Some("no worker has a name that `workers` and `avoid_workers` allow".to_owned());
    }
    if none(&|worker| rules.workers.accepts_labels(&worker.labels)) {
        return Some(format!("no worker has the labels {}", rules.workers.labels_text()));
    }
    if let Some(key) = &rules.same_label
        && none(&|worker| worker.listed_labels().any(|(own, _)| own == key))
    {
        return Some(format!(
            "no worker has the label `{key}`, whose value the members of its gang must share"
        ));
    }
    let size =
        rules.max_cpu_millicores.filter(|size| none(&|worker| worker.capacity.cpu_millicores == *size))?;
    Some(format!(
        "no worker has exactly the CPU that it asks for with `whole_worker`, {}",
        amount::of_field("cpu_millicores", size)
    ))
}

/// Why a gang with rules waits, although some workers suit its members.
pub(super) fn gang_reason(state: &State, spec: &TaskSpec, suited: &[(&WorkerId, &Worker)]) -> Option<String> {
    let (members, rules) = (spec.options.gang?, spec.options.placement.as_ref()?);
    let open = || suited.iter().filter(|(_, worker)| worker.usable_slots() > 0);
    let names: BTreeSet<&str> = open().map(|(_, worker)| &*worker.name).collect();
    if let Some(name) = rules.included.iter().find(|name| !names.contains(name.as_str())) {
        return Some(format!(
            "its gang needs the worker {name}, which takes no tasks or cannot run a member"
        ));
    }
    if rules.distinct && names.len() < members as usize {
        return Some(format!(
            "its gang needs {members} distinct workers, and {} can run a member",
            names.len()
        ));
    }
    let words = rules_in_words(rules).join("; ");
    Some(match state.most_members_together(spec, open().map(|(id, _)| **id)) {
        most if most < members => format!(
            "its gang has {members} members, and at most {most} fit at one site under its rules ({words})"
        ),
        _ => format!("its gang waits until all {members} members have room ({words})"),
    })
}
