"""Methods for flow splitting, from closed forms to exact search; `methods.py` lists them."""

from planner.solvers.flow_splitting.contenders import contenders
from planner.solvers.flow_splitting.methods import METHODS, choose, recheck_seconds

__all__ = ["METHODS", "choose", "contenders", "recheck_seconds"]
