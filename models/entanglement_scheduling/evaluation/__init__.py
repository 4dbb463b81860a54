"""The steps of the evaluator.

`read_plan` turns a plan into a `timetable` of qubit reservations, through `preemption` if it
pauses. `regularity`, `pool_limits`, `qubit_assignment`, `allocation` and `rates` check the
constraints. `objective`, `delivery`, `metrics`, `warnings` and `scope` describe the result.
`free_slots` fits one more demand in. `reservations` and `requests` evaluate the other kinds.
"""
