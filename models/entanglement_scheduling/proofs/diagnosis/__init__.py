"""Why a demand cannot be served: the reasons that a verified proof of infeasibility states.

`infeasible` builds the message for each kind of certificate. `unserved` diagnoses one demand of a
timetable, and `reservations` one demand of standing reservations. `alone` finds the rate and
fidelity that a demand could get without competitors, by the test in `single_demand`. `relaxations`
lists the changes to try. The explanation of a rejected demand uses these modules too.
"""
