"""Monte Carlo simulation of a quantum network; it imports nothing from the planner.

It reads only the input fields of an instance, and a plan or its export. `links` derives each link
from the manual's definitions. `timetables` and `reservations` carry out the two kinds of plan.
"""
