//! Actions whose input root is their whole file system, as BuildStream sends them. They run in the worker's bubblewrap.
//!
//! The API has no field for this. In a plain directory such an action would use the worker's programs, write to its
//! `/`, and succeed with empty outputs.

use bazel_remote_apis::build::bazel::remote::execution::v2::command::OutputDirectoryFormat;
use bazel_remote_apis::build::bazel::remote::execution::v2::platform::Property;
use bazel_remote_apis::build::bazel::remote::execution::v2::{Command, Directory};
use grey_api::{TaskRequest, calls};
use grey_directory::Blob;
use tonic::Status;

use crate::caller::Caller;
use crate::status::{Result, missing};

const BUBBLEWRAP: &str = "/usr/bin/bwrap";
/// BuildStream sets this node property on the root, and clears it on the mount points and the outputs.
const READ_ONLY: &str = "SubtreeReadOnly";

pub(crate) struct RootFileSystem {
    is_read_only: bool,
}

/// Whether a directory has no node properties except [`READ_ONLY`].
pub(crate) fn has_only_marks(directory: &Directory) -> bool {
    let files = directory.files.iter().map(|file| &file.node_properties);
    let links = directory.symlinks.iter().map(|link| &link.node_properties);
    files.chain(links).chain([&directory.node_properties]).flatten().all(|node| {
        node.mtime.is_none()
            && node.unix_mode.is_none()
            && node.properties.iter().all(|one| one.name == READ_ONLY)
    })
}

impl RootFileSystem {
    /// Recognises such an action by its mount points. Its command spares nearly all others a read of the root.
    pub(crate) async fn of(caller: &Caller, command: &Command, root: Blob) -> Result<Option<RootFileSystem>> {
        let has_absolute_pwd = command
            .environment_variables
            .iter()
            .any(|one| one.name == "PWD" && one.value.strip_prefix('/') == Some(&command.working_directory));
        if command.output_directory_format() != OutputDirectoryFormat::DirectoryOnly && !has_absolute_pwd {
            return Ok(None);
        }
        let top: Directory = caller.message(root).await?.ok_or_else(|| missing([root]))?;
        let has_mount_points =
            ["dev", "proc", "tmp"].iter().all(|name| top.directories.iter().any(|one| one.name == *name));
        let mut properties = top.node_properties.iter().flat_map(|node| &node.properties);
        let is_read_only = properties.any(|one| one.name == READ_ONLY && one.value == "true");
        Ok(has_mount_points.then_some(RootFileSystem { is_read_only }))
    }

    /// Puts bubblewrap before the task's command, and takes out the properties that it carries out.
    pub(crate) async fn enter(
        &self,
        caller: &Caller,
        properties: &mut Vec<Property>,
        task: &mut TaskRequest,
    ) -> Result<()> {
        if caller.call(calls::get_capacity().tenant(caller.tenant())).await?.sandbox.as_deref()
            == Some("full")
        {
            return Err(Status::failed_precondition(
                "the action brings its own root file system, which needs namespaces that the isolation level `full` \
                 forbids; an operator can lower the level with `grey tenant isolation`",
            ));
        }
        let mut words = Vec::new();
        let mut add = |more: &[&str]| words.extend(more.iter().map(|word| (*word).to_owned()));
        add(&[BUBBLEWRAP, "--unshare-all", "--unshare-user", "--die-with-parent", "--hostname", "buildbox"]);
        add(&[if self.is_read_only { "--ro-bind" } else { "--bind" }, ".", "/"]);
        for path in task.output_paths.iter().filter(|_| self.is_read_only) {
            add(&["--bind", path, &format!("/{path}")]);
        }
        add(&[
            "--dev",
            "/dev",
            "--proc",
            "/proc",
            "--bind",
            "tmp",
            "/tmp",
            "--uid",
            "0",
            "--gid",
            "0",
            "--clearenv",
        ]);
        // The worker's bubblewrap must not get variables such as `LD_LIBRARY_PATH`.
        for (name, value) in core::mem::take(&mut task.env) {
            add(&["--setenv", &name, &value]);
        }
        properties.retain(|Property { name, value }| {
            match (name.as_str(), value.as_str()) {
                ("unixUID", _) => add(&["--uid", value]),
                ("unixGID", _) => add(&["--gid", value]),
                ("network", "on") => add(&["--share-net"]),
                _ => return true,
            }
            false
        });
        let workdir = task.workdir.replace(".".to_owned()).filter(|path| path != ".").unwrap_or_default();
        add(&["--chdir", &format!("/{workdir}"), "--"]);
        task.command.splice(..0, words);
        Ok(())
    }
}
