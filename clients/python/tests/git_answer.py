"""Asks Git which entries belong to a project. No code here matches a pattern."""

from __future__ import annotations

import os
import tempfile

from git_trees import git, is_directory, paths_below, write


def ancestors(path):
    """The directories above a path, the outermost first."""
    names = path.split(b"/")
    return [b"/".join(names[:length]) for length in range(1, len(names))]


def verdicts(directory, variables, paths):
    """For each path that a rule matches, whether that ignores it."""
    given = b"".join(b"./%b\0" % path for path in paths)
    fields = git(directory, variables, "check-ignore", "--no-index", "-vz", "--stdin", given=given, allowed=(0, 1))
    fields = fields.split(b"\0")
    return {path[2:]: not rule.startswith(b"!") for rule, path in zip(fields[2::4], fields[3::4], strict=True)}


def top_of(directory, variables):
    """The top of the working tree around a directory; empty if there is none."""
    return git(directory, variables, "rev-parse", "--show-toplevel", allowed=(0, 128)).removesuffix(b"\n")


def stand_in(scratch, variables):
    """An empty repository for a directory that has none."""
    if not os.path.exists(own := scratch + b"/stand-in"):
        git(scratch, variables, "init", "-q", "--template=", own)
    return os.fsdecode(own + b"/.git")


def shown_by_git(directory, variables, scratch):
    """The existing files and symlinks that Git shows, also in repositories below, and the directories not ignored."""
    own = variables
    if not top_of(directory, variables):
        own = variables | {"GIT_DIR": stand_in(scratch, variables), "GIT_WORK_TREE": os.fsdecode(directory)}
    listed = git(directory, own, "ls-files", "-z", "--cached", "--others", "--exclude-standard").split(b"\0")[:-1]
    present, listed = set(paths_below(directory)), {path.removesuffix(b"/") for path in listed}
    if listed - present and git(directory, own, "config", "--bool", "core.ignoreCase", allowed=(0, 1)) == b"true\n":
        # The file system that this setting describes would find them.
        folded = {path.lower() for path in listed}
        listed |= {path for path in present if path.lower() in folded}
    listed &= present
    nested = {
        path for path in listed if is_directory(one := directory + b"/" + path) and os.path.exists(one + b"/.git")
    }
    directories = {path for path in paths_below(directory, nested) if is_directory(directory + b"/" + path)}
    ignored = verdicts(directory, own, directories)
    found = (listed - directories) | nested | {path for path in directories if not ignored.get(path)}
    for path in nested:
        found |= {path + b"/" + one for one in shown_by_git(directory + b"/" + path, variables, scratch)}
    return found


def grey_verdicts(top, variables, scratch):
    """The verdicts of the files `.greyignore`. Git reads them as `.gitignore` in a copy of the directories."""
    paths = paths_below(top)
    if not any(os.path.basename(path) == b".greyignore" for path in paths):
        return {}
    with tempfile.TemporaryDirectory(dir=scratch) as copy:
        for path in paths:
            if is_directory(top + b"/" + path):
                os.mkdir(copy + b"/" + path)
            elif os.path.basename(path) == b".greyignore":
                with open(top + b"/" + path, "rb") as file:
                    write(b"%b/%b/.gitignore" % (copy, os.path.dirname(path)), file.read())
        # These rules mean the same on every machine.
        bare = {"PATH": variables["PATH"], "GIT_CONFIG_NOSYSTEM": "1"}
        bare |= {"GIT_DIR": stand_in(scratch, bare), "GIT_WORK_TREE": os.fsdecode(copy)}
        return verdicts(copy, bare, paths)


def project_of(directory, variables, scratch):
    """The entries that Git shows, with `.greyignore` on top. Its innermost rule for a path wins."""
    top = top_of(directory, variables) or directory
    prefix = (directory + b"/")[len(top) + 1 :]
    shown, is_excluded, found = (
        shown_by_git(directory, variables, scratch),
        grey_verdicts(top, variables, scratch),
        set(),
    )
    for path in paths_below(directory):
        said = [is_excluded[prefix + one] for one in (*ancestors(path), path) if prefix + one in is_excluded]
        if not any(said) and (said or path in shown):
            found.add(path)
    return found | {above for path in found for above in ancestors(path)}
