"""Why a demand cannot be served: the reasons that a verified proof of infeasibility states.

`infeasible` words each certificate. `unserved` and `reservations` diagnose one demand, by solving
it `alone` under the `relaxations`. The explanation of a rejected demand uses them too.
"""
