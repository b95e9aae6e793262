"""Runs the calls of one task on a worker.

The launcher of a task contains the bytecode of these modules, and runs all of them in one namespace, so that it has to
find no file. Therefore no 2 modules define the same name, and they import from each other only in the form
`from .module import name`.

A process starts sooner with fewer imports, so the modules import only what Python itself has loaded, or what is written
in C. Functions import the rest when they need it.
"""
