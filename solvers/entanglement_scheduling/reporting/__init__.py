"""The `headline` of an answer: the decision, and its comparison with the baselines.

`serving` has what timetables and reservations share, with `rows` and `against_reservations`.
"""
