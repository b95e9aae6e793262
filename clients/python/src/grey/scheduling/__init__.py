"""Decides which calls share a process, sends their tasks, and collects their results."""
