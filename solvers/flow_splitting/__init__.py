"""Methods for flow splitting, from closed forms to exact search; `methods.py` lists them."""

from planner.solvers.flow_splitting.contenders import contenders
from planner.solvers.flow_splitting.methods import METHODS, recheck_seconds

__all__ = ["METHODS", "contenders", "recheck_seconds"]
