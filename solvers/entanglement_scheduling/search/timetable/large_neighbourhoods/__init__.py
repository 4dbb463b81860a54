"""Large neighbourhood search: the `method`, its `rounds`, and their `selection` of jobs."""
