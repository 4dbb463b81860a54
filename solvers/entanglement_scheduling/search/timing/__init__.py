"""The choice of slot and periods, which precedes every timetable and which a result stores.

Start with `preparation`. Under `link_success: fitted`, `fitted` runs an `admission` search on each
menu of periods, with `annealing`, `common_periods` and the bitsets of `occupancy`. Otherwise
`uniform` chooses one length for all generations, and `period_search` the periods.
"""
