"""Runs the calls of one task on a worker.

A `supervisor` has the `connection` to the client, and gives batches of calls to its child, the `runner`. The runner
appends their results to the `journal`. The client gets these bytes while they are written, and the task's proof covers
them. A task with a single call has only a runner.

The launcher of a task contains the bytecode of these modules, and runs all of them in one namespace, so that it has to
find no file. Therefore no 2 modules define the same name, and they import from each other only in the form
`from .module import name`.

A process starts sooner with fewer imports, so the modules import only what Python itself has loaded, or what is written
in C. Functions import the rest when they need it.
"""
