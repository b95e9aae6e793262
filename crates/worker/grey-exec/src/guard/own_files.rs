//! Files of the machine, such as `/etc/passwd`, of which a task below the level `full` sees its own version.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use rustix::mount::MountFlags;

use crate::protocol::plan::OwnFile;
use crate::sandbox::private_root::PROCESSES;

/// This process must have a mount namespace of its own, and must mount its `/proc` afterwards.
pub(super) fn place(files: &[OwnFile]) -> io::Result<()> {
    if files.is_empty() {
        return Ok(());
    }
    // Only a file of an attached mount can be bound. The task's `/proc` covers this one, which saves a slow unmount.
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    rustix::mount::mount("tmpfs", PROCESSES, "tmpfs", flags, c"mode=0755")?;
    for (number, file) in files.iter().enumerate() {
        let source = Path::new(PROCESSES).join(number.to_string());
        std::fs::write(&source, &file.content)?;
        std::fs::set_permissions(&source, Permissions::from_mode(0o444))?;
        rustix::mount::mount_bind(&source, &file.path)?;
    }
    // This applies to the file system, and so to all of these mounts.
    Ok(rustix::mount::mount_remount(PROCESSES, flags | MountFlags::RDONLY, "")?)
}
