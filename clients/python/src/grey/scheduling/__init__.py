"""Decides which calls share a process, sends their tasks, and collects their results.

`Executor` uses `scheduler`, which connects the parts. They share a `state`: `dispatch` moves calls from its queues into
tasks, `watch` finds the tasks that have ended, `endings` gives their calls the results, and `cancels` ends them early.
The rules by which calls share processes are in `packing`, `split` and `sessions`.
"""
