"""The ways in which a call sees other files than its sender may expect."""

from __future__ import annotations

NOT_CACHED = 'a symlink leads to files that are not sent, so the call is not cached; `cache="always"` caches it anyway'


def link_followed(link: str, target: str, files: int) -> str:
    """A symlink to a directory elsewhere is sent as that directory."""
    return (
        f"{link} is a symlink to {target}, so the call gets a copy of {files} file(s) from there; "
        "`keep_links=True` sends the symlink instead"
    )


def link_kept(link: str, target: str) -> str:
    """A symlink that leads elsewhere stays one, at the user's wish."""
    return f"{link} stays a symlink to {target}, so the call reads and changes what the worker has there"


def link_dangling(link: str, target: str) -> str:
    """A symlink leads to a path elsewhere that this machine lacks."""
    return (
        f"{link} is a symlink to {target}, which cannot be found here, so the call gets only the symlink; unless the "
        "workers have that path, send the data with `inputs` or use `mounts`"
    )


def link_left_out(link: str, reason: str) -> str:
    """A symlink to a directory is not sent."""
    return f"the symlink {link} is left out: {reason}"


def target_left_out(link: str, target: str, reason: str) -> str:
    """A symlink is sent without its target."""
    return (
        f"the symlink {link} leads nowhere in the call, because {target} is left out: {reason}; to send it, add its "
        "path to .greyignore with `!` in front"
    )


def nothing_sent(directory: str, reason: str) -> str:
    """All files of a directory are left out. This is the reason for the first one."""
    return (
        f"no file of {directory} is sent, because of {reason}; `grey run --project DIR --dry-run` lists the rules, and "
        "a line with `!` in .greyignore overrides them"
    )


def always_changing(file: str) -> str:
    """A project has other content at each submission."""
    return (
        f"the project changes with every submission, most recently in {file}, so each call needs a new upload and a "
        "new process; if calls do not need that file, add it to .greyignore"
    )
