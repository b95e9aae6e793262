"""Gives the calls of an executor to processes on the cluster, and collects their results.

`Executor` uses `scheduler`, which connects the parts. Most calls wait in `queues` for a `process`, and the `pool`
decides their number. A call that needs a task of its own goes to `single`. Both read results with `records`.
"""
