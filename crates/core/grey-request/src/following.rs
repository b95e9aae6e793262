//! Arrays that follow others item by item. They take their items from these.

use std::collections::BTreeMap;

use grey_api::{Problem, TaskRequest};

use crate::parse::refuse;
use crate::submission::TaskGroup;

/// The most memory of the copies that the arrays of a job inherit. Those of any job that fits into the log are smaller.
const MAX_INHERITED_BYTES: usize = 16 << 20;

/// The facts that make the items of 2 arrays the same. Those from output files are the same only for one array.
fn items_of(request: &TaskRequest, root: usize) -> impl PartialEq {
    (
        request.count.unwrap_or(1),
        request.first_item,
        &request.items,
        request.items_from.as_ref().map(|_| root),
    )
}

/// Gives each group with `items_after` the items of the arrays that it names.
pub(crate) fn inherit_items(groups: &mut [TaskGroup]) -> Result<(), Problem> {
    if groups.iter().all(|group| group.request.items_after.is_empty()) {
        return Ok(());
    }
    let mut named: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (number, group) in groups.iter().enumerate() {
        named.entry(group.request.name.clone().unwrap_or_default()).or_default().push(number);
    }
    let array = |name: &String, field: &str| match named.get(name).map(Vec::as_slice) {
        Some([number]) => Ok(*number),
        found => {
            let (name, count): (String, _) = (name.chars().take(64).collect(), found.map_or(0, <[_]>::len));
            Err(refuse(
                field,
                format!("`{field}` needs 1 array with the name `{name}`, and the job has {count}"),
            ))
        }
    };
    let field = |group: &TaskGroup| format!("tasks[{}].items_after", group.position);
    // The array with items of its own at the begin of each chain.
    let mut roots: Vec<usize> = (0..groups.len()).collect();
    for (group, root) in groups.iter().zip(&mut roots) {
        for step in 0.. {
            let Some(name) = groups.get(*root).and_then(|group| group.request.items_after.first()) else {
                break;
            };
            if step > grey_core::limits::STAGES {
                return Err(refuse(
                    &field(group),
                    format!("`{}` makes arrays follow one another in a circle", field(group)),
                ));
            }
            *root = array(name, &field(group))?;
        }
    }
    let mut inherited_bytes = 0;
    for number in 0..groups.len() {
        let Some(group) = groups.get(number).filter(|group| !group.request.items_after.is_empty()) else {
            continue;
        };
        let (field, own) = (field(group), &group.request);
        if own.count.is_some() || own.first_item.is_some() || own.items.is_some() || own.items_from.is_some()
        {
            return Err(refuse(
                &field,
                format!("`{field}` gives the items, so the task can have no `count` and no others"),
            ));
        }
        let origin = |number: usize| {
            let root = *roots.get(number)?;
            groups.get(root).map(|group| (&group.request, group.count, root))
        };
        let Some((source, count, root)) = origin(number) else { continue };
        for name in &own.items_after {
            let other = origin(array(name, &field)?);
            if other.is_none_or(|(other, _, its_root)| items_of(other, its_root) != items_of(source, root)) {
                let detail =
                    format!("`{field}` names arrays with different items; let one of them follow the other");
                return Err(refuse(&field, detail));
            }
        }
        let columns = if own.columns.is_empty() { source.columns.as_slice() } else { &[] };
        let texts =
            columns.iter().chain(&source.items_from).chain(source.items.iter().map(|list| &list.digest));
        inherited_bytes += texts.map(|text| size_of::<String>() + text.len()).sum::<usize>();
        if inherited_bytes > MAX_INHERITED_BYTES {
            let detail = format!(
                "with `{field}`, the job's arrays inherit more than {} MiB of names; use fewer or shorter `columns`",
                MAX_INHERITED_BYTES >> 20
            );
            return Err(refuse(&field, detail));
        }
        let columns = columns.to_vec();
        let inherited = (source.first_item, source.items.clone(), source.items_from.clone(), source.count);
        let Some(group) = groups.get_mut(number) else { continue };
        let own = &mut group.request;
        (own.first_item, own.items, own.items_from, own.count) = inherited;
        own.columns.extend(columns);
        group.count = count;
    }
    Ok(())
}
