"""Selects and reads the local files of calls. Calls cannot submit calls, so their copy of the package lacks this part.

The crate `grey-files` has the same rules for the command line, and `tests/test_git_oracle.py` compares both with Git.
"""
