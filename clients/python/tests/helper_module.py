"""A module of the tests' project, which tasks import."""

import os
import time
from pathlib import Path


def double(number):
    return 2 * number


class Point:
    def __init__(self, x):
        self.x = x


def square(number):
    return number * number


def row(table, number):
    return float(table[number].sum())


def fail(reason):
    print("trying")
    raise ValueError(reason)


def fail_after(gate):
    """Fail once a file exists, so that a test decides when the call ends."""
    while not gate.exists():
        time.sleep(0.001)
    fail("no luck")


def nap(seconds):
    print(f"nap of {seconds} s")
    time.sleep(seconds)
    return seconds


def die_at_two(number):
    if number == 2:
        os._exit(3)
    return number


def seen(paths, variable):
    """The content of files, and of a variable."""
    texts = [Path(path).read_text() if Path(path).is_file() else None for path in paths]
    return texts, os.environ.get(variable)
