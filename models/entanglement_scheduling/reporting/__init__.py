"""What a user reads about an instance and its plan.

`question` restates the instance, and `metrics` defines the units and labels. `table`, `timeline`,
`report` and `footprint` show a plan. `explain` names its bottlenecks, with `rejected/` and
`causes`. `reservations` and `requests` do the same for the plans without a timetable.
"""
