"""The calls of an executor as the program sees them: their futures, results and callbacks."""
