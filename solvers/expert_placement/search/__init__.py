"""The searches: `load/` balances GPUs, `traffic/` saves communication.

Both first report the `initial_solution`.
"""
