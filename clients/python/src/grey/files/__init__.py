"""Tells whether a local file has changed, and saves results. The crate `grey-files` has the same rule of stamps."""
