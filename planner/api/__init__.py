"""The Python API: one module per operation. Everything public is exported by `planner` itself."""
