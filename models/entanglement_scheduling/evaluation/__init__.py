"""The steps of the evaluator.

- `read_plan` expands a plan into a `timetable`, through `preemption` if its protocols pause.
- `regularity`, `pool_limits`, `qubit_assignment`, `allocation` and `rates` check the constraints.
- `objective`, `delivery`, `metrics`, `warnings` and `scope` describe the result.
- `free_slots` finds start times for one more demand in a given schedule.
- `reservations` and `requests` evaluate the two kinds of plan that have no timetable.
- `memory_forms` does so for many such plans at once.
"""
