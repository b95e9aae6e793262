"""The parts of the `cluster` command."""
