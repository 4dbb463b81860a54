"""Certificates (`certificate`), their verification (`check`), and the bounds behind them.

`all_reduce` bounds all plans in closed form, and `lagrangian` bounds mixed plans. `memory_bound`
proves that no plan fits, and `infeasible` names the cause. The optimal uniform plan is verified by
repeating `costs/uniform.py`.
"""
