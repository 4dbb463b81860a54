"""The value of a demand, and the resources that serving it takes.

- `values`: the objective coefficients.
- `menus` and `lane_periods`: the periods in which a timetable can serve a demand.
- `reservations`: the sets of memories that can serve a demand as standing reservations.
- `reservation_physics`: the rate and fidelity of one such reservation.
- `loss_network`: the rate at which random requests are granted.
"""
