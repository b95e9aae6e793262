"""Runs the calls of one task on a worker."""
