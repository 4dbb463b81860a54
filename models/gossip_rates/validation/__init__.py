"""The checks across fields: `issues` finds the errors, and `unused` the fields without effect."""
