"""The checks across fields: `issues` is the entry point, and calls one module for each subject."""
