"""The integer programs: `load_ilp` for HiGHS or CP-SAT, and `affinity_ilp` for HiGHS.

`builder` offers them to `planner.formulate`. `scaled_program` scales and names the rows of the
first, and `decoding` reads placements from solutions. `fewest_moves`, on `copies`, replaces
the first for large instances, and `swap_repair` balances a plan under a user's rows.
"""
