"""What a demand is worth, and what serving it takes.

`values` are the objective's coefficients. For timetables, `menus` and `lane_periods` price the
periods of a demand. `reservations` lists the memories that serve it, by `reservation_physics`.
`loss_network` predicts which share of random requests is granted.
"""
