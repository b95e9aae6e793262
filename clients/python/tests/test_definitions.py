"""Classes, methods and generators of a program that travel by value, on the tests' own cluster."""

from __future__ import annotations

import builtins
import dataclasses
import enum
import functools
import importlib
import importlib.metadata
import math
import sys
from random import randint, random
from typing import NamedTuple

import pytest

import grey


def test_result_leaves_the_class_of_the_program_as_it_is(executor):
    log = []

    class Model:
        count = 0

        def record(self):
            log.append(1)

    def fit():
        return Model()

    call = executor.submit(fit)
    Model.count = 7
    call.result(60).record()
    assert (Model.count, log) == (7, [1])


def test_each_call_sees_the_class_as_it_was_at_its_submission(executor):
    class Model:
        rate = 0

    # A global variable, unlike a closure, lets a process keep the function for further calls.
    variables = {"__name__": "__main__", "Model": Model}
    exec("def fit(*_): return Model.rate, Model()", variables)
    earlier = executor.submit(variables["fit"])
    for Model.rate in (1, 2) * 10:
        assert executor.submit(variables["fit"]).result(60)[0] == Model.rate
    assert executor.submit(variables["fit"], earlier).result(60)[0] == 2


def test_functions_of_random_give_other_numbers_in_each_call(executor):
    def trial(_):
        return random(), randint(0, 1 << 60)

    drawn = list(executor.map(trial, range(200), chunksize=20))
    assert [len(set(numbers)) for numbers in zip(*drawn, strict=True)] == [200, 200]


def test_method_with_options_gets_its_object(executor):
    class Scale:
        factor = 2

        @grey.function(cpu=0.5)
        def apply(self, number):
            return self.factor * number

    scale = Scale()
    scale.factor = 3
    assert (scale.apply(1), executor.submit(scale.apply, 2).result(60)) == (3, 6)


def test_named_tuple_travels_as_argument_and_result(executor):
    class Point(NamedTuple):
        x: int
        y: int

    def mirrored(point):
        return Point(point.y, point.x)

    found = executor.submit(mirrored, Point(1, 2)).result(60)
    assert (type(found), found) == (Point, (2, 1))


def test_enum_keeps_its_aliases_and_the_attributes_of_its_members(executor):
    class Planet(enum.Enum):
        EARTH = (6.0, 2.0)
        TERRA = (6.0, 2.0)  # noqa: PIE796

    class Access(enum.Flag):
        READ = 1
        WRITE = 2
        ALL = 3

    Planet.EARTH.mass = 6.0

    def look(planet):
        return planet.mass, Planet["TERRA"], Access["ALL"]

    found = executor.submit(look, Planet.EARTH)
    assert found.result(60) == (6.0, Planet.EARTH, Access.READ | Access.WRITE)
    assert executor.submit(lambda earlier: earlier[1].name, found).result(60) == "EARTH"


def test_edited_module_runs_only_after_its_reload(client, tmp_path, monkeypatch):
    file = tmp_path / "edited_model.py"
    file.write_text("def version(): return 1\n")
    monkeypatch.syspath_prepend(tmp_path)
    model = importlib.import_module("edited_model")
    try:
        with grey.Executor(client) as executor:
            assert executor.submit(model.version).result(60) == 1
            file.write_text("def version(): return 222\n")
            assert executor.submit(model.version).result(60) == 1
            importlib.reload(model)
            assert executor.submit(model.version).result(60) == 222
    finally:
        del sys.modules["edited_model"]


def test_exception_keeps_its_message_whatever_its_constructor_takes(executor):
    class MissingError(Exception):
        def __init__(self, name):
            super().__init__(f"no {name}")

    class StatusError(OSError):
        def __init__(self, *, status):
            super().__init__(5, f"status {status}")

    class PathError(OSError):
        def __init__(self, *names):
            super().__init__(2, "not there", names[0])

    def fail(make):
        raise make()

    for make in (lambda: MissingError("x"), lambda: StatusError(status=3), lambda: PathError("a")):
        for found in (executor.submit(fail, make).exception(60), executor.submit(make).result(60)):
            assert (type(found), found.args, str(found)) == (type(make()), make().args, str(make()))


def test_only_a_failed_import_is_explained_as_a_missing_module(executor):
    def fail():
        raise ModuleNotFoundError("install the extra `plots`")

    assert str(executor.submit(fail).exception(60)) == "install the extra `plots`"
    with pytest.raises(importlib.metadata.PackageNotFoundError):
        executor.submit(importlib.metadata.version, "no-such-package").result(60)
    with pytest.raises(ModuleNotFoundError, match="the worker has no module `no_such_module`"):
        executor.submit(importlib.import_module, "no_such_module").result(60)


def test_fields_of_a_dataclass_have_no_default_that_they_lack_here(executor):
    @dataclasses.dataclass
    class Settings:
        name: str
        tags: list = dataclasses.field(default_factory=list)

    def derive():
        @dataclasses.dataclass
        class More(Settings):
            pass

        return dataclasses.fields(Settings)[0].default is dataclasses.MISSING, More("a").tags

    assert executor.submit(derive).result(60) == (True, [])


def test_cache_around_an_imported_function_travels(executor):
    for cached in (functools.cache(math.factorial), functools.cache(functools.partial(pow, exp=1))):
        assert executor.submit(cached, 2).result(60) == 2


@pytest.mark.skipif(sys.version_info < (3, 11), reason="Python 3.11 introduced exception groups")
def test_members_of_an_exception_group_keep_their_types_and_messages(executor):
    class StatusError(Exception):
        def __init__(self, host, status):
            super().__init__(f"{host} answered {status}")

    def fail():
        inner = builtins.ExceptionGroup("inner", [StatusError("a", 500)])
        outer = builtins.ExceptionGroup("outer", [ValueError("plain"), inner])
        outer.add_note("noted")
        raise outer

    found = executor.submit(fail).exception(60)
    assert (type(found), found.message, found.__notes__) == (builtins.ExceptionGroup, "outer", ["noted"])
    plain, inner = found.exceptions
    members = [(type(member), str(member)) for member in (plain, *inner.exceptions)]
    assert members == [(ValueError, "plain"), (StatusError, "a answered 500")]
