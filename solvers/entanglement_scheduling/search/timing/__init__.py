"""The choice of slot and periods, which precedes every timetable and which a result stores.

Start with `preparation`. Under `link_success: fitted`, `fitted` runs `trials`: an `admission`
search on each menu of periods and in `common_periods`, then `annealing` with `pool_duals`. These
insert the options of an `option_table` into a `packing`, on the bitsets of `occupancy`. Otherwise
`uniform` chooses one length for all generations, and `period_search` the periods.
"""
