"""The documented names of the last release. As a program, this file prints all names of the installed package."""

from __future__ import annotations

import inspect
from pathlib import Path

import grey
from grey import types

RECORD = Path(__file__).parents[3] / "tests/compat/interfaces/python.txt"


def facts_of_callable(name, value):
    """A further parameter changes none of these lines, if it comes last and has a default."""
    try:
        parameters = [one for one in inspect.signature(value).parameters.values() if one.name != "self"]
    except ValueError:  # An exception without a constructor of its own has no signature.
        return
    named = [one for one in parameters if one.kind not in (one.VAR_POSITIONAL, one.VAR_KEYWORD)]
    needed = ", ".join(one.name for one in named if one.default is one.empty)
    yield f"{'async ' if inspect.iscoroutinefunction(value) else ''}{name}({needed})"
    for position, one in enumerate(parameters, 1):
        place = f" {position}" if one.kind in (one.POSITIONAL_ONLY, one.POSITIONAL_OR_KEYWORD) else ""
        default = "" if one.default is one.empty else f" = {one.default!r}"
        yield f"{name}({one.name}): {one.kind.description}{place}{default}"


def facts_of(name, value):
    if callable(value):
        yield from facts_of_callable(name, value)
    else:
        yield name


def facts():
    """A line for each thing that programs can rely on."""
    for name in grey.__all__:
        value = getattr(grey, name)
        yield from facts_of(name, value)
        if inspect.isclass(value):
            own = [base for base in value.__mro__ if base.__module__.startswith("grey.")]
            public = [base for base in value.__mro__[1:-1] if base not in own or base.__name__ in grey.__all__]
            yield from (f"{name} is a {base.__name__}" for base in public)
            for member in sorted({member for base in own for member in vars(base) if not member.startswith("_")}):
                yield from facts_of(f"{name}.{member}", getattr(value, member))
    for name, value in vars(types).items():
        if not name.startswith("_") and (value is str or getattr(value, "__module__", "") == types.__name__):
            yield f"types.{name}"


def test_package_keeps_the_documented_names_and_parameters_of_the_last_release():
    recorded = RECORD.read_text(encoding="utf-8").splitlines()
    assert recorded
    assert set(recorded) - set(facts()) == set()


if __name__ == "__main__":
    print("\n".join(facts()))
