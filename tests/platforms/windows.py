"""Runs the client for Windows under Wine, against a cluster of Linux: windows.py LINUX_GREY GREY_EXE PYTHON_EXE [CASE].

The Linux client is the oracle: it must get cache hits for the work of the Windows one.
"""

import subprocess
import sys
import tempfile
import traceback
from pathlib import Path

from cluster import ROOT, User, blocks, cluster, free_port, native, tutorial
from wine import windows_path, windows_user

# A project, and its clones as Git makes them on Linux and on Windows.
CLONES = r"""
git init -q -b main origin; cd origin; mkdir src data results; touch results/.keep
printf 'import sys\nprint(open(sys.argv[1], "rb").read())\n' > src/train.py
printf '#!/bin/sh\nset -e\necho ran\n' > run.sh; chmod +x run.sh
printf 'a\nb\n' > data/unix.csv; printf 'a\r\nb\r\n' > data/stored.csv; seq 200000 > data/large.txt
git add .; git -c user.name=a -c user.email=a@example.com commit -qm first; cd ..
git clone -q origin linux
git clone -q -c core.autocrlf=true -c core.filemode=false -c core.ignorecase=true origin windows
chmod -x windows/run.sh
"""


def fresh_clone(user: User, name: str) -> str:
    """Returns the start of a script that works in a new checkout of Windows."""
    user.says(f"mkdir {name}; cd {name}\n{CLONES}")
    return f"cd {name}/windows; "


def tutorial_works(user: User, _linux: User) -> None:
    tutorial(user)


def project_runs_as_on_linux(user: User, linux: User) -> None:
    here = fresh_clone(user, "project")
    user.says(here + r"grey run python3 '.\src\train.py' 'data\unix.csv'", r"b'a\nb\n'")
    user.says(here + r"grey run python3 src/train.py 'data\stored.csv'", r"b'a\r\nb\r\n'")
    user.says(here + r"grey run bash run.sh; grey run '.\run.sh'; grey run --in run.sh ./run.sh", "ran\n")
    user.says(here + r"cd src; grey run python3 train.py '..\data\unix.csv'", r"b'a\nb\n'")
    user.says(here + r"grey run printf '%s\n' '\d+' 'no\such' '--to=results\new'", "\\d+\nno\\such\n--to=results/new\n")
    user.says(here + r"printf 'data\\unix.csv\r\n' | grey map wc -c", "4 data/unix.csv")
    user.says(here + r"grey run --results ../swept --each 'f=data\unix.csv' wc -c {f}", "4 data/unix.csv")
    job = "version = 2\n[[task]]\neach = { files = 'data/u*.csv' }\ncommand = 'wc -c {}'"
    user.says(here + f'echo "{job}" > job.toml; grey submit job.toml --wait; grey job logs; rm job.toml', "4 data/unix")
    for flags in ["", "--in data/large.txt", "--in data"]:
        command = f"grey run --cache {flags} sh -c 'find . -type f | sort | xargs cksum'"
        sums = [line for line in user.says(here + command).splitlines() if not line.startswith("grey")]
        linux.says(f"cd {user.home}/project/linux; {command}", "cache hit", *sums)


def failure_of_an_untracked_script_names_its_remedy(user: User, _linux: User) -> None:
    here = fresh_clone(user, "scripts")
    user.says(here + r"printf '#!/bin/sh\r\nset -e\r\necho ran\r\n' > new.sh")
    user.says(here + "grey run sh new.sh", "has the line ends of Windows", status=2)
    user.says(here + "grey run ./new.sh", "git add --chmod=+x ./new.sh", status=126)
    user.says(here + "git add --chmod=+x ./new.sh; grey run ./new.sh", "ran\n")


def input_that_cannot_be_streamed_is_never_taken_for_empty(user: User, _linux: User) -> None:
    user.says("mkdir input; cd input; echo text | grey run cat", "--stdin -", status=125)
    user.says("cd input; echo text | grey run --stdin - cat", "text\n")


def refused_symlink_leaves_the_other_results_whole(user: User, _linux: User) -> None:
    here = fresh_clone(user, "links")
    user.says(here + "grey run sh -c 'ln -s z latest; echo last > z'", "developer mode", status=125)
    user.says(here + "cat z", "last\n")


def changes_come_back(user: User, _linux: User) -> None:
    here = fresh_clone(user, "changes")
    user.says(here + "grey run sh -c 'echo c >> data/unix.csv; rm run.sh; mkdir new; echo 1 > new/a; chmod +x new/a'")
    changed = user.says(here + "git status --short 2>&-; cat data/unix.csv")
    assert changed == " M data/unix.csv\n D run.sh\n?? new/\na\nb\nc\n", changed
    user.says(here + r"printf 'a\r\nx\r\n' > data/unix.csv; grey run python3 src/train.py data/unix.csv", r"b'a\nx\n'")


def forbidden_names_come_back_and_go_out_again(user: User, _linux: User) -> None:
    here = fresh_clone(user, "names")
    names = ["12:30.log", "a\\b?", "aux.txt", "end."]
    writing = "mkdir d:1; for name in 12:30.log 'a\\b?' aux.txt end.; do echo 1 > d:1/$name; done"
    user.says(here + f'cat > write.sh <<"E"\n{writing}\nE\ngrey run sh write.sh', "Windows cannot store", "12:30.log")
    stored = user.says(here + "ls d*1")
    assert sorted(stored.split()) == ["12\uf03a30.log", "aux\uf000.txt", "a\uf05cb\uf03f", "end\uf02e"], stored
    user.says(here + "grey run sh -c 'LC_ALL=C ls d:1'", "".join(f"{name}\n" for name in names))


def results_that_differ_in_case_are_all_kept(user: User, _linux: User) -> None:
    here = fresh_clone(user, "case")
    writing = "sh -c 'for name in ab Ab AB; do echo $name > $name; done'"
    user.says(here + f"grey run {writing}", "differ only in letter case", status=125)
    kept = user.says(here + "cat [aA][bB] grey-kept/*/from-task/*")
    assert sorted(kept.split()) == ["AB", "Ab", "ab"], kept


def edit_that_keeps_size_and_time_is_noticed(user: User, _linux: User) -> None:
    here = fresh_clone(user, "stamps")
    for text in ["old", "new"]:
        user.says(here + f"echo {text} > note; touch -d 2020-01-01 note; grey run --cache cat note", f"{text}\n")


def study_of_windows_verifies_on_both_systems(user: User, linux: User) -> None:
    here = fresh_clone(user, "study")
    sweep = "grey run --cache --name sweep --each n=1,2 sh -c './run.sh; echo {n} > result; chmod +x result'"
    user.says(here + f"{sweep}; grey job publish sweep --out ../study; grey cluster root > ../root.json")
    verify = "grey verify ../study --root ../root.json"
    user.says(here + verify, "The study is verified")
    linux.says(
        f"cd {user.home}/study/linux; find ../study -name result -exec chmod +x {{}} +; {verify}",
        "The study is verified",
    )


def forwarded_port_answers_only_its_user(user: User, _linux: User) -> None:
    port = free_port()
    here = fresh_clone(user, "port")
    task = user.says(here + f"grey run --quiet --detach python3 -m http.server --bind 127.0.0.1 {port}").strip()
    get = "-c 'import sys, urllib.request; print(urllib.request.urlopen(sys.argv[1]).status)'"
    user.awaits(f"python3 {get} http://127.0.0.1:{port}")
    local = free_port()
    user.says(f"grey task port {task} {local}:{port} >port.log 2>&1 &")
    user.awaits(f"python {get} http://127.0.0.1:{local}")
    # A program of Linux belongs to no user of Windows.
    user.says(f"python3 {get} http://127.0.0.1:{local}", status=1)
    user.awaits("grep 'only your own user' port.log")
    user.says(f"grey task cancel {task}")


def project_gets_its_packages(user: User, _linux: User) -> None:
    here = fresh_clone(user, "packages")
    user.says(
        here + r"mkdir needs; printf 'six==1.16.0\r\n' > needs/base.txt; echo '-r needs/base.txt' > requirements.txt"
    )
    user.says(here + "grey run python -c 'import six; print(six.__version__)'", "1.16.0\n")


def python_example_works(user: User, _linux: User) -> None:
    # Calls use the worker's Python instead of a copy of this one.
    here = fresh_clone(user, "python") + "export GREY_IGNORED=leave; "
    (user.home / "python/windows/example.py").write_text(blocks("guides/python.md", "python")[0])
    user.says(here + "python example.py", "[5133, 4459, 4256, 4136]")
    program = """
import grey, pathlib
def copy(path):
    target = path.with_suffix(".copy")
    target.write_bytes(path.read_bytes())
    return target
with grey.Executor() as executor:
    print(repr(executor.submit(copy, pathlib.Path("data/unix.csv")).result().read_bytes()))
"""
    (user.home / "python/windows/paths.py").write_text(program)
    user.says(here + "python paths.py", r"b'a\nb\n'")


CASES = [
    tutorial_works,
    project_runs_as_on_linux,
    failure_of_an_untracked_script_names_its_remedy,
    input_that_cannot_be_streamed_is_never_taken_for_empty,
    refused_symlink_leaves_the_other_results_whole,
    changes_come_back,
    forbidden_names_come_back_and_go_out_again,
    results_that_differ_in_case_are_all_kept,
    edit_that_keeps_size_and_time_is_noticed,
    study_of_windows_verifies_on_both_systems,
    forwarded_port_answers_only_its_user,
    project_gets_its_packages,
    python_example_works,
]


def main() -> None:
    grey = native(sys.argv[1])
    cases = [case for case in CASES if not sys.argv[4:] or case.__name__ in sys.argv[4:]]
    failed = 0
    with tempfile.TemporaryDirectory() as scratch:
        linux = User(Path(scratch, "linux"))
        linux.install("grey", grey)
        packages = Path(scratch, "packages")
        subprocess.run([sys.executable, "-m", "pip", "install", "-q", "--target", packages, "cloudpickle"], check=True)
        with (
            cluster(linux, server=grey, worker=grey) as (address, directory),
            windows_user(Path(scratch, "user"), *(Path(path).resolve() for path in sys.argv[2:4])) as user,
        ):
            user.variables["PYTHONPATH"] = ";".join(map(windows_path, [ROOT / "clients/python/src", packages]))
            user.variables["PYTHONDONTWRITEBYTECODE"] = "1"
            user.connect(address, directory)
            for case in cases:
                try:
                    case(user, linux)
                    print(case.__name__, "... ok", flush=True)
                except AssertionError:
                    failed += 1
                    print(case.__name__, "... FAILED", traceback.format_exc(), flush=True)
    print(f"{len(cases) - failed} passed, {failed} failed")
    sys.exit(failed)


if __name__ == "__main__":
    main()
