"""From requested rates to periods and lanes.

`periods` serves rates that count attempts. For rates that count delivered pairs, read `lanes`,
`lane_periods` and `period_search`.
"""
