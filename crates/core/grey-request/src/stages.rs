//! Dependencies between the tasks of a request: task names become stages.

use std::collections::{BTreeMap, BTreeSet};

use grey_api::{ErrorCode, Problem, TaskRequest};
use grey_core::{
    BlobReference, FlowSubmission, InputRole, Items, JobId, Source, StageInput, StageLinks, StageSubmission,
    TaskRange, limits,
};

use crate::parse::{ranges, value};
use crate::submission::TaskGroup;

/// The most names of a circle that a refusal repeats.
const MAX_SHOWN_NAMES: usize = 10;
/// The most characters of a name that a refusal repeats.
const MAX_SHOWN_CHARS: usize = 64;

/// Whether two neighbouring groups belong to one stage: their names and their dependencies are equal, and
/// neither has items.
fn same_stage(left: &TaskGroup, right: &TaskGroup) -> bool {
    let (left, right) = (&left.request, &right.request);
    left.name == right.name
        && left.after == right.after
        && left.after_any == right.after_any
        && left.inputs_from == right.inputs_from
        && !has_items(left)
        && !has_items(right)
}

/// Whether a request has items. Its tasks are then a stage of their own.
pub(crate) fn has_items(request: &TaskRequest) -> bool {
    request.first_item.is_some()
        || request.items.is_some()
        || request.items_from.is_some()
        || !request.items_after.is_empty()
}

/// The tasks whose failures do not stop an array over their files. Any other dependency on them decides instead.
pub(crate) fn continued_source(request: &TaskRequest) -> Option<&String> {
    let source =
        request.items_from.as_ref().filter(|_| request.keep_going && request.items_after.is_empty())?;
    let gathered = request.inputs_from.iter().map(|input| &input.task);
    request
        .after
        .iter()
        .chain(&request.after_any)
        .chain(gathered)
        .all(|other| other != source)
        .then_some(source)
}

fn items(group: &TaskGroup) -> Result<Option<Items>, Problem> {
    let field = |name: &str| format!("tasks[{}].{name}", group.position);
    match (group.request.first_item, &group.request.items) {
        (None, None) if group.request.items_from.is_some() => Ok(Some(Items::Outputs(None))),
        _ if group.request.items_from.is_some() => {
            Err(Problem::new(ErrorCode::InvalidRequest, "`items_from` excludes other items")
                .field(field("items_from")))
        }
        (None, None) => Ok(None),
        (Some(first), None) => {
            let count = group.request.count.unwrap_or(1).max(1);
            if first.checked_add(i64::from(count - 1)).is_none() {
                let detail =
                    format!("the last of {count} items after `first_item` {first} is above {}", i64::MAX);
                return Err(Problem::new(ErrorCode::OutOfBounds, detail).field(field("first_item")));
            }
            Ok(Some(Items::Numbers(first)))
        }
        (None, Some(list)) => {
            let digest = value(&field("items"), &list.digest)?;
            Ok(Some(Items::Listed(BlobReference { digest, size_bytes: list.size_bytes })))
        }
        (Some(_), Some(_)) => {
            Err(Problem::new(ErrorCode::InvalidRequest, "`first_item` and `items` exclude one another")
                .field(field("items")))
        }
    }
}

/// The stages of a request, and the links of each group. There are none if no task has dependencies or items.
pub fn flow(
    groups: &[TaskGroup],
    parallel: Option<u32>,
    max_failures: Option<u32>,
) -> Result<(FlowSubmission, Vec<Option<StageLinks>>), Problem> {
    let linked = groups.iter().any(|group| {
        let request = &group.request;
        !request.after.is_empty()
            || !request.after_any.is_empty()
            || !request.inputs_from.is_empty()
            || has_items(request)
    });
    if !linked {
        return Ok((FlowSubmission { parallel, max_failures, stages: Vec::new() }, Vec::new()));
    }
    let stages: Vec<&[TaskGroup]> = groups.chunk_by(same_stage).collect();
    if stages.len() > limits::STAGES {
        return Err(too_many_stages(stages.len()));
    }
    let mut named: BTreeMap<&str, Vec<u32>> = BTreeMap::new();
    for (number, stage) in (0u32..).zip(&stages) {
        if let Some(name) = stage.first().and_then(|group| group.request.name.as_deref()) {
            named.entry(name).or_default().push(number);
        }
    }
    // A name can refer to many stages, and tasks can repeat it many times, so the links are counted while
    // they are made.
    let mut room = limits::STAGE_LINKS;
    let (linked, links): (Vec<_>, Vec<_>) =
        stages.iter().map(|stage| links(stage, &named, &mut room)).collect::<Result<_, Problem>>()?;
    if let Some(circle) = circle(&linked) {
        return Err(in_a_circle(&stages, &circle));
    }
    let of_groups =
        stages.iter().zip(links).flat_map(|(stage, links)| core::iter::repeat_n(links, stage.len()));
    Ok((FlowSubmission { parallel, max_failures, stages: linked }, of_groups.collect()))
}

/// Stages of which each waits for the next one, and the last one is the first; `None` if no stages do. A depth-first
/// search.
fn circle(stages: &[StageSubmission]) -> Option<Vec<u32>> {
    let after = |number: u32| stages.get(number as usize).map(|stage| stage.after.iter()).unwrap_or_default();
    let (mut searched, mut on_path) = (BTreeSet::new(), BTreeSet::new());
    for (first, _) in (0u32..).zip(stages) {
        let mut path = vec![(first, after(first))];
        on_path.insert(first);
        while let Some((number, left)) = path.last_mut() {
            match left.next() {
                Some(next) if on_path.contains(next) => {
                    let circle = path.iter().map(|(number, _)| *number).skip_while(|number| number != next);
                    return Some(circle.chain([*next]).collect());
                }
                Some(next) if !searched.contains(next) => {
                    on_path.insert(*next);
                    path.push((*next, after(*next)));
                }
                Some(_) => {}
                None => {
                    on_path.remove(number);
                    searched.insert(*number);
                    path.pop();
                }
            }
        }
    }
    None
}

fn in_a_circle(stages: &[&[TaskGroup]], circle: &[u32]) -> Problem {
    let group = |number: &u32| stages.get(*number as usize).and_then(|stage| stage.first());
    let name = |number: &u32| {
        let name = group(number).and_then(|group| group.request.name.as_deref()).unwrap_or_default();
        let shown = name.chars().filter(|letter| !letter.is_control()).take(MAX_SHOWN_CHARS);
        format!("`{}`", shown.collect::<String>())
    };
    let mut names: Vec<String> = circle.iter().take(MAX_SHOWN_NAMES).map(name).collect();
    if circle.len() > MAX_SHOWN_NAMES {
        names.push("…".to_owned());
    }
    let position = circle.first().and_then(group).map_or(0, |group| group.position);
    let field = format!("tasks[{position}].after");
    let detail =
        format!("`{field}` makes tasks wait for one another in a circle: {}", names.join(" waits for "));
    Problem::new(ErrorCode::OutOfBounds, detail).field(field)
}

fn too_many_stages(stages: usize) -> Problem {
    let detail = format!(
        "a job with `after` or `each` has at most {} kinds of tasks, and this one has {stages}: tasks in a row without \
         `each`, with the same name and the same `after`, are of one kind; join them into arrays, or submit several jobs",
        limits::STAGES
    );
    Problem::new(ErrorCode::OutOfBounds, detail).field("after").limit(limits::STAGES as u64)
}

/// Resolves the dependencies of a stage. `room` is the number of links that the whole request may still add.
fn links(
    stage: &[TaskGroup],
    named: &BTreeMap<&str, Vec<u32>>,
    room: &mut usize,
) -> Result<(StageSubmission, Option<StageLinks>), Problem> {
    let Some(first) = stage.first() else { return Err(unknown("after", 0, "", named)) };
    let request = &first.request;
    let mut find = |field: &str, name: &str| {
        let numbers = named.get(name).ok_or_else(|| unknown(field, first.position, name, named))?;
        *room = room.checked_sub(numbers.len()).ok_or_else(|| too_many(field, first.position))?;
        Ok::<_, Problem>(numbers.clone())
    };
    let mut all = |field: &str, names: &[String]| {
        let numbers = names.iter().map(|name| find(field, name)).collect::<Result<Vec<_>, Problem>>()?;
        Ok::<BTreeSet<u32>, Problem>(numbers.into_iter().flatten().collect())
    };
    let (must_succeed, mut after_any) =
        (all("after", &request.after)?, all("after_any", &request.after_any)?);
    after_any
        .extend(continued_source(request).and_then(|name| named.get(name.as_str())).into_iter().flatten());
    let by_item = all("items_after", &request.items_after)?;
    let mut after: BTreeSet<u32> =
        [&must_succeed, &after_any, &by_item].into_iter().flatten().copied().collect();
    let of_items = request.items_from.iter().filter(|_| by_item.is_empty());
    let of_items = of_items.map(|name| (InputRole::Items, "", name));
    let of_files = request.inputs_from.iter().map(|outputs| {
        let role =
            if request.items_after.contains(&outputs.task) { InputRole::SameItem } else { InputRole::All };
        (role, outputs.path.as_str(), &outputs.task)
    });
    let without_files = request
        .items_after
        .iter()
        .filter(|name| request.inputs_from.iter().all(|outputs| outputs.task != **name));
    let without_files = without_files.map(|name| (InputRole::SameItem, "", name));
    let (mut inputs, mut roles) = (Vec::<StageInput>::new(), Vec::new());
    let (mut places, mut taken) = (BTreeMap::new(), BTreeSet::new());
    for (role, path, name) in
        of_files.chain(of_items).chain(without_files).filter(|(_, path, name)| taken.insert((*path, *name)))
    {
        let is_own = named.contains_key(name.as_str());
        let sources = match earlier(name).filter(|_| !is_own) {
            Some(ranges) => ranges.into_iter().map(Source::Tasks).collect(),
            // A server replaces the name by tasks before it gets here.
            None if !is_own && earlier_job(name).is_some() => Vec::new(),
            None => {
                let numbers =
                    find(if role == InputRole::Items { "items_from" } else { "inputs_from" }, name)?;
                after.extend(numbers.iter().copied());
                numbers.into_iter().map(Source::Stage).collect()
            }
        };
        // The core has one input for each directory that all tasks get.
        let place =
            if role == InputRole::All { *places.entry(path).or_insert(inputs.len()) } else { inputs.len() };
        match inputs.get_mut(place) {
            Some(input) => input.sources.extend(sources),
            None => {
                inputs.push(StageInput { path: path.to_owned(), sources });
                roles.push(role);
            }
        }
    }
    let [by_item, after_any] = [by_item, after_any].map(|numbers| Vec::from_iter(&numbers - &must_succeed));
    let has_links = !after_any.is_empty() || roles.iter().any(|role| *role != InputRole::All);
    let links =
        has_links.then_some(StageLinks { roles, by_item, skips_failures: !after_any.is_empty(), after_any });
    let groups = u32::try_from(stage.len()).unwrap_or(u32::MAX);
    Ok((StageSubmission { groups, after: after.into_iter().collect(), inputs, items: items(first)? }, links))
}

/// The earlier job that a text names, such as `j7`, and the name of its tasks in `j7/split`.
pub fn earlier_job(text: &str) -> Option<(JobId, Option<&str>)> {
    let (job, name) = text.split_once('/').map_or((text, None), |(job, name)| (job, Some(name)));
    Some((job.parse().ok()?, name))
}

/// The tasks of an earlier job that a text names, such as `t7` or `t9..t12`.
fn earlier(text: &str) -> Option<Vec<TaskRange>> {
    ranges(text).ok()
}

fn too_many(field: &str, position: usize) -> Problem {
    let detail = "the tasks of this job wait for too many other tasks in total";
    let problem = Problem::new(ErrorCode::OutOfBounds, detail).field(format!("tasks[{position}].{field}"));
    problem
        .limit(limits::STAGE_LINKS as u64)
        .hint("give one name to the tasks that other tasks wait for together")
}

fn unknown(field: &str, position: usize, name: &str, named: &BTreeMap<&str, Vec<u32>>) -> Problem {
    let shown: String = name.chars().take(64).collect();
    let names: Vec<&str> = named.keys().copied().take(20).collect();
    let problem =
        Problem::new(ErrorCode::InvalidRequest, format!("no task of this job has the name `{shown}`"))
            .field(format!("tasks[{position}].{field}"));
    match names.as_slice() {
        [] => problem.hint("give a `name` to the task that must finish first"),
        _ => problem.hint(format!("the names are {}", names.join(", "))),
    }
}

/// The numbers of the stages, each after those that it waits for. Stages of one name keep their order, because a
/// dependency names all of them.
pub fn stages_in_order(stages: &[StageSubmission]) -> Vec<u32> {
    fn visit(stages: &[StageSubmission], number: u32, seen: &mut BTreeSet<u32>, order: &mut Vec<u32>) {
        if let Some(stage) = stages.get(number as usize).filter(|_| seen.insert(number)) {
            stage.after.iter().for_each(|earlier| visit(stages, *earlier, seen, order));
            order.push(number);
        }
    }
    let mut seen = BTreeSet::new();
    let mut order = Vec::new();
    (0..).take(stages.len()).for_each(|number| visit(stages, number, &mut seen, &mut order));
    order
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A request with `stages` stages that share a name, and a task that repeats this name `times` times.
    fn crossed(stages: usize, times: usize) -> Result<FlowSubmission, Problem> {
        let task = |name: &str| TaskRequest { name: Some(name.to_owned()), ..TaskRequest::default() };
        let named = (0..stages * 2).map(|number| task(if number % 2 == 0 { "a" } else { "b" }));
        let after = TaskRequest { after: vec!["a".to_owned(); times], ..task("c") };
        let requests = named.chain([after]).enumerate();
        let groups: Vec<TaskGroup> =
            requests.map(|(position, request)| TaskGroup { request, count: 1, position }).collect();
        flow(&groups, None, None).map(|(flow, _)| flow)
    }

    #[test]
    fn dependency_links_are_limited_before_expansion() {
        let most = limits::STAGE_LINKS / 100;
        assert_eq!(crossed(100, most).unwrap().stages.last().unwrap().after.len(), 100);
        let refused = crossed(100, most + 1).unwrap_err();
        assert_eq!((refused.code, refused.limit), (ErrorCode::OutOfBounds, Some(limits::STAGE_LINKS as u64)));
    }

    /// The flow of tasks, each with the names that it waits for.
    fn chained(tasks: &[(&str, &[&str])]) -> Result<FlowSubmission, Problem> {
        let request = |(name, after): &(&str, &[&str])| TaskRequest {
            name: Some((*name).to_owned()),
            after: after.iter().map(|name| (*name).to_owned()).collect(),
            ..TaskRequest::default()
        };
        let requests = tasks.iter().map(request).enumerate();
        let groups: Vec<TaskGroup> =
            requests.map(|(position, request)| TaskGroup { request, count: 1, position }).collect();
        flow(&groups, None, None).map(|(flow, _)| flow)
    }

    #[test]
    fn refusal_names_the_tasks_of_a_circle() {
        let refused =
            chained(&[("free", &[]), ("in", &["b"]), ("a", &["free", "c"]), ("b", &["a"]), ("c", &["b"])]);
        let refused = refused.unwrap_err();
        assert_eq!(refused.field.as_deref(), Some("tasks[3].after"));
        assert!(
            refused.detail.ends_with("in a circle: `b` waits for `a` waits for `c` waits for `b`"),
            "{refused}"
        );
        let alone = chained(&[("a", &["a"])]).unwrap_err();
        assert!(alone.detail.ends_with("in a circle: `a` waits for `a`"), "{alone}");
        let diamond = [("a", &[][..]), ("b", &["a"]), ("c", &["a"]), ("d", &["b", "c"]), ("e", &["d", "a"])];
        assert_eq!(chained(&diamond).unwrap().stages.len(), 5);
    }

    #[test]
    fn refusal_of_a_long_chain_says_how_to_shorten_it() {
        let names: Vec<String> = (0..=limits::STAGES).map(|number| number.to_string()).collect();
        let first = [names[0].as_str()];
        let after = |name: &str| if name == "0" { &[][..] } else { &first[..] };
        let mut tasks: Vec<(&str, &[&str])> = names.iter().map(|name| (name.as_str(), after(name))).collect();
        let refused = chained(&tasks).unwrap_err();
        assert_eq!((refused.field.as_deref(), refused.limit), (Some("after"), Some(limits::STAGES as u64)));
        assert!(refused.detail.contains("this one has 1025"), "{refused}");
        tasks.pop();
        assert_eq!(chained(&tasks).unwrap().stages.len(), limits::STAGES);
    }
}
