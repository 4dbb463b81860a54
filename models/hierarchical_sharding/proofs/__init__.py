"""Certificates (`certificate`), their verification (`check`), and the bounds behind them.

`all_reduce` bounds all plans in closed form, and `lagrangian` bounds mixed plans. `infeasible`
proves that no plan fits. The optimal uniform plan is verified by repeating `costs/uniform.py`.
"""
