"""The steps of `diagnose`: the layout of a file, a better plan, its edits, and the verdict."""
