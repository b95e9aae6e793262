"""Random generators in pickles. Each copy of a generator repeats the numbers of the others."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from types import ModuleType

# The functions of these modules are methods of a global generator.
RANDOM_MODULES = ("random", "numpy.random")
# The modules and the names of global generators.
GLOBAL_GENERATORS = (("random", "_inst"), ("numpy.random.mtrand", "_rand"), ("torch", "default_generator"))
# The top package and the name of each class of generators.
GENERATOR_CLASSES = {("random", "Random"), ("numpy", "RandomState"), ("numpy", "Generator"), ("torch", "Generator")}
GENERATOR_NAMES = {name for _, name in GENERATOR_CLASSES}


def random_module(method: object) -> ModuleType | None:
    """The module that has this method of its global generator as a function."""
    name = getattr(method, "__name__", "")
    return next((one for one in map(sys.modules.get, RANDOM_MODULES) if getattr(one, name, None) is method), None)


def is_generator(value: object) -> bool:
    """Whether a value is a random generator."""
    kind = type(value)
    return kind.__name__ in GENERATOR_NAMES and (kind.__module__.partition(".")[0], kind.__name__) in GENERATOR_CLASSES


def global_generator(value: object) -> tuple[ModuleType, str] | None:
    """The module and the name of a generator that each process has its own of."""
    places = ((sys.modules.get(module), name) for module, name in GLOBAL_GENERATORS)
    return next(((module, name) for module, name in places if module and getattr(module, name, None) is value), None)
