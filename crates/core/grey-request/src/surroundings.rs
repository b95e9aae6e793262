//! The directories that a task sees beside its own.

use grey_api::{BlobRequest, MountRequest, Problem, TreeRequest};
use grey_core::{BlobReference, TaskMount, TaskMounts, TaskTree, is_place, limits};

use crate::parse::{refuse, value};

const PLACE_HINT: &str = "write an absolute path without `.` and `..`, such as /opt/data; it cannot lie in a system \
                          directory: /bin, /dev, /etc, /lib, /proc, /sbin, /sys, /tmp or /usr";

/// The directories of workers that a task of this tenant names.
pub(crate) fn mounts(mut requests: Vec<MountRequest>, tenant: &str) -> Result<Option<TaskMounts>, Problem> {
    requests.sort_by(|left, right| left.name.cmp(&right.name));
    if let Some([twice, _]) = requests.array_windows().find(|[left, right]| left.name == right.name) {
        let shown: String = twice.name.chars().take(64).collect();
        return Err(refuse("mounts", format!("the directory `{shown}` is named twice")));
    }
    if let Some(place) =
        requests.iter().filter_map(|request| request.path.as_deref()).find(|place| !is_place(place))
    {
        let shown: String = place.chars().take(128).collect();
        return Err(refuse("mounts", format!("a task cannot see a directory at `{shown}`")).hint(PLACE_HINT));
    }
    let mount = |request: MountRequest| TaskMount {
        name: request.name,
        place: request.path,
        writable: request.writable,
    };
    let mounts: Vec<TaskMount> = requests.into_iter().map(mount).collect();
    Ok((!mounts.is_empty()).then(|| TaskMounts { tenant: tenant.to_owned(), mounts }))
}

/// The layers of an image or an environment.
pub(crate) fn layers(field: &str, requests: &[BlobRequest]) -> Result<Option<Vec<BlobReference>>, Problem> {
    let blob = |layer: &BlobRequest| {
        Ok(BlobReference { digest: value(field, &layer.digest)?, size_bytes: layer.size_bytes })
    };
    (!requests.is_empty()).then(|| requests.iter().map(blob).collect()).transpose()
}

/// The archives that a task sees unpacked. An image lies at the root.
pub(crate) fn trees(
    requests: Vec<TreeRequest>,
    image: Option<BlobRequest>,
) -> Result<Option<Vec<TaskTree>>, Problem> {
    let tree = |field: &str, place: String, digest: &str, size_bytes: u64| {
        Ok(TaskTree { place, blob: BlobReference { digest: value(field, digest)?, size_bytes } })
    };
    let image = image.map(|image| tree("image", "/".to_owned(), &image.digest, image.size_bytes));
    let mut trees = image.into_iter().collect::<Result<Vec<_>, Problem>>()?;
    // The cluster refuses more than `limits::TREES`.
    for request in requests.into_iter().take(limits::TREES + 1) {
        if request.path == "/" {
            return Err(refuse("trees", "the path `/` is that of an `image`"));
        }
        let place = request.path.trim_end_matches('/');
        let shown: String = place.chars().take(128).collect();
        if !is_place(place) {
            let problem = refuse("trees", format!("a task cannot see an archive at `{shown}`"));
            return Err(problem.hint(PLACE_HINT));
        }
        if trees.iter().any(|tree| tree.place == place) {
            return Err(refuse("trees", format!("2 archives have the path `{shown}`")));
        }
        trees.push(tree("trees", place.to_owned(), &request.digest, request.size_bytes)?);
    }
    trees.sort_by(|left, right| left.place.cmp(&right.place));
    Ok((!trees.is_empty()).then_some(trees))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_of_a_tree_may_end_with_a_slash_and_is_named_if_it_is_wrong() {
        let of = |paths: &[&str]| {
            let request = |path: &&str| TreeRequest {
                path: (*path).to_owned(),
                digest: "ab".repeat(32),
                size_bytes: 1,
            };
            trees(paths.iter().map(request).collect(), None).map_err(|problem| problem.detail)
        };
        assert_eq!(of(&["/opt/x/"]).unwrap().unwrap()[0].place, "/opt/x");
        assert!(of(&["/usr/x"]).unwrap_err().contains("at `/usr/x`"));
        assert!(of(&["/opt/x", "/opt/x/"]).unwrap_err().contains("2 archives have the path `/opt/x`"));
    }
}
