"""Generates directory trees with everything that Git knows about. All paths are bytes."""

from __future__ import annotations

import os
import random
import re
import shutil
import subprocess

PLAIN_NAMES = b"a b ab abc A B Ab data Data src lib log logs run1 run2 a.py b.py A.PY a.log b.csv x.tar.gz .env".split()
ODD_NAMES = [
    *rb"* ? [a] [ ] a\b \ !a #a -a a-b ^ :a a.py{} b.{csv,json} ** a*b ' ~ ... .gitkeep".split(),
    *(b" ", b" a", b"a ", b"a b", b"a\tb", b"a\nb", b"a\r", b'"a"', "é".encode(), "É".encode(), b"\xff", b"a\x7f"),
]
CLASSES = b"alnum alpha blank cntrl digit graph lower print punct space upper xdigit nothing".split()
ODD_LINES = [
    *rb"* !* */ !*/ ** /** **/ /* !/* */* ! / // !/ \ a\ [ [] [!] [a a// ./a *.py{} *.{csv,json} .* #a \#a \!a".split(),
    *(b"", b" ", b"\\ ", b" a", b"a\t", b"*.py", b"!*.py", b"*.log", b".gitignore", b"***/a", b"**/**/a", b"**\\/a"),
]
# Git before 2.52 differs from its manual if `**` follows a literal prefix directly.
LITERAL_BEFORE_STARS = re.compile(rb"[^*?[\\]*[^*?[\\/]\*\*")
LAYOUTS = ["none"] * 2 + ["plain"] * 5 + ["worktree", "separate", "sparse"]


def variables_of(home):
    """An environment in which Git and Grey see no settings but those below this directory."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
    people = {f"GIT_{role}_{part}": "grey" for role in ("AUTHOR", "COMMITTER") for part in ("NAME", "EMAIL")}
    home = os.fsdecode(home)
    return kept | people | {"HOME": home, "XDG_CONFIG_HOME": f"{home}/.config", "GIT_CONFIG_SYSTEM": f"{home}/system"}


def git(directory, variables, *arguments, given=b"", allowed=(0,)):
    """The output of a command of Git."""
    command = ["git", "-c", "core.fsync=none", "-c", "maintenance.auto=false", *arguments]
    ran = subprocess.run(command, cwd=directory, env=variables, input=given, capture_output=True, check=False)
    assert ran.returncode in allowed, (arguments, ran.stderr)
    return ran.stdout


def is_directory(path):
    return os.path.isdir(path) and not os.path.islink(path)


def paths_below(top, pruned=()):
    """All entries outside of `.git`, from the top. It does not enter symlinks, or the `pruned` directories."""
    found, waiting = [], [b""]
    while waiting:
        prefix = waiting.pop()
        names = sorted(set(os.listdir(top + b"/" + prefix)) - {b".git"})
        found += (paths := [prefix + name for name in names])
        waiting += [path + b"/" for path in paths if path not in pruned and is_directory(top + b"/" + path)]
    return found


def write(path, content, mode="wb"):
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with open(path, mode) as file:
        file.write(content)


class Tree:
    """A working tree at `top`, a home directory, and a directory `outside` to which symlinks lead."""

    def __init__(self, base, seed):
        self.random = random.Random(seed)
        self.base, self.top, self.home, self.outside = base, base + b"/top", base + b"/home", base + b"/outside"
        self.variables = variables_of(self.home)
        self.features = set()
        """The things that this tree has, so that a test can tell that its seeds cover them."""
        # A file system that makes Git ignore case has no names that differ only in it.
        self._ignores_case = self.chance(0.25, "ignoreCase")
        for directory in (self.top, self.home, self.outside):
            os.makedirs(directory)
        layout = self.random.choice(LAYOUTS)
        self.features.add(layout)
        if layout != "none":
            self._init(self.top, layout)
        self._fill(self.outside, 1, has_links=False)
        self._fill(self.top, 3, has_links=True)
        if layout == "sparse":
            self._make_sparse()
        elif layout != "none":
            self._track(self.top)
        self._nest(is_in_repository=layout not in ("none", "sparse"))
        self._configure(has_repository=layout != "none")
        self._work()

    def chance(self, probability, feature=None):
        is_taken = self.random.random() < probability
        self.features |= {feature} if feature and is_taken else set()
        return is_taken

    def git(self, directory, *arguments, given=b""):
        return git(directory, self.variables, *arguments, given=given)

    def _some(self, items, probability):
        return [item for item in items if self.chance(probability)]

    def _new_path(self, directory):
        fold = bytes.lower if self._ignores_case else bytes
        taken = set(map(fold, os.listdir(directory)))
        while fold(name := self.random.choice(ODD_NAMES if self.chance(0.2) else PLAIN_NAMES)) in taken:
            pass
        return directory + b"/" + name

    def _fill(self, directory, depth, *, has_links):
        for _ in range(self.random.randint(3, 7) if directory == self.top else self.random.randint(0, 5)):
            path = self._new_path(directory)
            if depth and self.chance(0.4):
                os.mkdir(path)
                self._fill(path, depth - 1, has_links=has_links)
            elif has_links and self.chance(0.12, "symlink"):
                os.symlink(self._target(directory), path)
            else:
                write(path, self.random.randbytes(600_000 if self.chance(0.003) else self.random.randint(0, 9)))
                os.chmod(path, self.random.choice([0o644, 0o644, 0o755]))
        if self.chance(0.9 if directory == self.top else 0.3):
            name = b"/.gitignore"
            if self.chance(0.05, "linked .gitignore"):
                os.symlink(b"rules", directory + name)
                name = b"/rules"
            write(directory + name, self.rules(directory))

    def _target(self, directory):
        inner = self.top + b"/" + self.random.choice([b".", b"missing", *paths_below(self.top)])
        outer = self.outside + b"/" + self.random.choice([b".", b"missing", *paths_below(self.outside)])
        target = self.random.choice([inner, inner, inner, outer, outer, self.base, b"/dev/null"])
        return target if target == b"/dev/null" or self.chance(0.3) else os.path.relpath(target, directory)

    def rules(self, directory, negated=0.25):
        """An ignore file whose patterns mostly come close to paths below a directory."""
        paths = paths_below(directory) or PLAIN_NAMES
        lines = [self._line(self.random.choice(paths), negated) for _ in range(self.random.randint(1, 6))]
        lines = [line for line in lines if not LITERAL_BEFORE_STARS.match(line.removeprefix(b"!"))]
        end = b"\r\n" if self.chance(0.15, "CRLF") else b"\n"
        return b"\xef\xbb\xbf" * self.chance(0.1, "BOM") + end.join(lines) + end * self.chance(0.8)

    def _line(self, path, negated):
        if self.chance(0.12):
            return self.random.choice(ODD_LINES)
        if self.chance(0.05):
            return bytes(self.random.choices(b"ab*?[]!^-\\/:. ", k=self.random.randint(1, 7)))
        names = path.replace(b"\n", b"?").split(b"/")
        names = names[-1:] if self.chance(0.45) else names
        parts = [self.random.choice([b"*", b"**"]) if self.chance(0.12) else self._name(name) for name in names]
        if self.chance(0.2):
            parts.insert(self.random.randint(0, len(parts)), b"**")
        start, end = b"!" * self.chance(negated) + b"/" * self.chance(0.2), b"/" * self.chance(0.2)
        return start + b"/".join(parts) + end + b" " * self.random.choice([0] * 8 + [1, 2])

    def _name(self, name):
        name = name.swapcase() if self.chance(0.3 if self._ignores_case else 0.05) else name
        steps = [self._step(bytes([byte])) for byte in name]
        while self.chance(0.25):
            begin = self.random.randint(0, len(steps))
            steps[begin : self.random.randint(begin, len(steps))] = [b"*"]
        return b"".join(steps)

    def _step(self, byte):
        if self.chance(0.85):
            return b"\\" + byte if byte in b"*?[\\!# " and self.chance(0.8) else byte
        members = [byte, b"\\" + byte, b"a-z", b"A-Z", b"0-9", b"z-a", b"Z-a", b"+-\\" + byte, b"]", b"-", b"[", b"/"]
        members += [b"[:%b:]" % self.random.choice(CLASSES), b"[:alpha:]", byte, byte, b"[:"]
        chosen = b"".join(self.random.choices(members, k=self.random.randint(1, 3)))
        return self.random.choice(
            [b"?", b"\\" + byte, *(b"[%b%b]" % (sign, chosen) for sign in (b"", b"", b"!", b"^"))]
        )

    def _init(self, directory, layout):
        options = ["-q", "--template=", "-b", "work/main"]
        options += ["--object-format=sha256"] * self.chance(0.2, "SHA-256")
        if layout == "worktree":
            self.git(self.base, "init", *options, "main")
            self.git(self.base + b"/main", "commit", "-q", "--allow-empty", "-m", "first")
            self.git(self.base + b"/main", "worktree", "add", "-q", "-b", "work/other", directory)
        elif layout == "separate":
            own = b"%b/own%d" % (self.base, self.random.getrandbits(32))
            self.git(directory, "init", *options, "--separate-git-dir", own)
            if self.chance(0.5):
                write(directory + b"/.git", b"gitdir: %b\n" % os.path.relpath(own, directory))
        else:
            self.git(directory, "init", *options)

    def _index(self, directory, options, paths):
        self.git(directory, "update-index", *options, "-z", "--stdin", given=b"".join(one + b"\0" for one in paths))

    def _entries(self, directory, entries):
        """Put modes, stages and paths into the index."""
        blob = self.git(directory, "hash-object", "-w", "--stdin").strip()
        lines = b"".join(b"%o %b %d\t%b\0" % (mode, blob, stage, path) for mode, stage, path in entries)
        self.git(directory, "update-index", "-z", "--index-info", given=lines)

    def _track(self, directory):
        """Track some files, whether or not they are ignored."""
        paths = paths_below(directory)
        nested = tuple(path + b"/" for path in paths if os.path.lexists(b"%b/%b/.git" % (directory, path)))
        files = [path for path in paths if not is_directory(directory + b"/" + path) and not path.startswith(nested)]
        version = self.random.choice(["2", "2", "3", "4"])
        self.features.add(f"index {version}")
        self._index(directory, ["--add", "--index-version", version], self._some(files, self.random.random()))
        if self.chance(0.25, "split index"):
            self.git(directory, "config", "splitIndex.maxPercentChange", "100")
            # Runs of deleted entries fill whole words of the bitmap.
            gone = [b"%b%d" % (self.random.choice([b"0", b"m"]), number) for number in range(self.chance(0.5) * 300)]
            self._entries(directory, [(0o100644, 0, path) for path in gone])
            self.git(directory, "update-index", "--split-index")
            self._index(directory, ["--force-remove"], gone + self._some(files, 0.3))
            self._index(directory, ["--add"], self._some(files, 0.2))
        if (intended := self._some(files, 0.2)) and self.chance(0.3, "intent-to-add"):
            self.git(directory, "--literal-pathspecs", "add", "-f", "-N", "--", *intended)
        if (conflicts := self._some(files, 0.2)) and self.chance(0.25, "conflict"):
            self._index(directory, ["--force-remove"], conflicts)
            self._entries(directory, [(0o100644, stage, path) for path in conflicts for stage in (1, 2, 3)])

    def _make_sparse(self):
        self.git(self.top, "add", "-f", "-A")
        self.git(self.top, "commit", "-q", "--allow-empty", "-m", "first")
        kept = [name for name in PLAIN_NAMES if is_directory(self.top + b"/" + name) and self.chance(0.5)]
        self.git(self.top, "sparse-checkout", "set", "--cone", "--sparse-index", *kept)

    def _directories(self):
        return [path for path in paths_below(self.top) if is_directory(self.top + b"/" + path)]

    def _nest(self, *, is_in_repository):
        """Make some directories repositories, of which the outer one may track files, or the whole as a submodule."""
        directories = self._directories()
        count = min(len(directories), self.random.choice([0, 0, 1, 2]))
        for number, path in enumerate(self.random.sample(directories, count)):
            is_submodule = is_in_repository and not number and self.chance(0.5, "submodule")
            self.features.add("nested repository")
            if is_submodule:
                self._index(self.top, ["--force-remove"], [b"%b/%b" % (path, one) for one in self._below(path)])
                self._entries(self.top, [(0o160000, 0, path)])
            self._init(directory := self.top + b"/" + path, "separate" if is_submodule else "plain")
            self._track(directory)
            if not is_submodule and self.chance(0.4):
                write(directory + b"/.git/info/exclude", self.rules(directory))

    def _below(self, path):
        return paths_below(self.top + b"/" + path)

    def _configure(self, *, has_repository):
        files = [self.home + name for name in (b"/system", b"/.config/git/config", b"/.gitconfig")]
        own = b"/nowhere"
        if has_repository:
            asked = self.git(self.top, "rev-parse", "--path-format=absolute", "--git-dir", "--git-common-dir")
            own, common = asked.splitlines()
            files.append(common + b"/config")
            if self.chance(0.4, "info/exclude"):
                write(common + b"/info/exclude", self.rules(self.top))
            if self.chance(0.2, "config.worktree"):
                self.git(self.top, "config", "extensions.worktreeConfig", "true")
            files.append(own + b"/config.worktree")
            self.git(self.top, "config", "remote.origin.url", "https://example.com/team/project.git")
        if self.chance(0.3, "default excludes"):
            write(self.home + b"/.config/git/ignore", self.rules(self.top))
        for number in range(self.random.choice([0, 1, 1, 2, 3])):
            self.features.add("excludesFile")
            write(b"%b/rules #%d" % (self.home, number), self.rules(self.top))
            forms = [b'"~/rules #%d"', b'~/rules" #"%d ; note', b'"../home/ru\\\nles #%d"', b'"~/missing%d"']
            self._set(files, own, b"excludesFile = " + self.random.choice(forms) % number)
        if self._ignores_case:
            self._set(files, own, self.random.choice([b"ignoreCase", b"IGNORECASE = yes", b"ignorecase=1"]))
            if self.chance(0.1):
                self._set(files, own, b"ignoreCase = " + self.random.choice([b"false", b"", b"0", b"Off"]))
        if self.chance(0.05, "configuration in variables"):
            write(self.home + b"/of variable", self.rules(self.top))
            given = {"COUNT": "1", "KEY_0": "core.excludesFile", "VALUE_0": "~/of variable"}
            self.variables |= {f"GIT_CONFIG_{name}": value for name, value in given.items()}

    def _set(self, files, own, line):
        """Write a setting of `core` into one of Git's files, or into one that it may include."""
        file, text = self.random.choice(files), self.random.choice([b"[core]\n\t%b\n", b"[CORE] %b\r\n"]) % line
        if self.chance(0.45, "include"):
            write(included := b"%b/included%d" % (self.home, self.random.getrandbits(32)), text)
            conditions = [b"gitdir:" + own, b"gitdir:%b/" % self.base, b"gitdir:top/", b"gitdir:~/", b"gitdir:./"]
            conditions += [
                b"gitdir/i:TOP/.GIT",
                b"gitdir:TOP/",
                b"onbranch:work/",
                b"onbranch:*/main",
                b"onbranch:main",
            ]
            conditions += [b"hasconfig:remote.*.url:https://example.com/" + end for end in (b"**", b"*")]
            # Outside of a repository, no condition holds. But Git can only be asked with a stand-in for one.
            is_plain = own == b"/nowhere" or self.chance(0.3)
            section = b"include" if is_plain else b'includeIf "%b"' % self.random.choice(conditions)
            forms = [included, b"~/" + os.path.basename(included), os.path.relpath(included, os.path.dirname(file))]
            text = b"[%b]\n\tpath = %b\n" % (section, self.random.choice(forms))
        write(file, text, "ab")

    def _work(self):
        """Change the files after Git has seen them."""
        for path in self._some(paths_below(self.top), 0.06):
            local = self.top + b"/" + path
            is_own = os.path.realpath(os.path.dirname(local)) == os.path.dirname(local) and os.path.lexists(local)
            if not is_own or path.endswith(b".gitignore") or os.path.lexists(local + b"/.git"):
                continue
            if self._ignores_case and self.chance(0.5, "renamed case"):
                os.rename(local, os.path.dirname(local) + b"/" + os.path.basename(local).swapcase())
                continue
            self.features.add("deleted")
            shutil.rmtree(local) if is_directory(local) else os.unlink(local)
            if self.chance(0.3):
                write(local + b"/a.py" * self.chance(0.5), b"other kind")
        for directory in self._some([b".", *self._directories()], 0.3):
            path = self._new_path(self.top + b"/" + directory)
            os.mkdir(path) if self.chance(0.3, "empty directory") else write(path, b"new")
