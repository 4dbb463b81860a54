"""Methods for training over unlike clusters; `methods.py` lists them."""

from planner.solvers.heterogeneous_training.explanation import explain
from planner.solvers.heterogeneous_training.methods import METHODS, recheck_seconds

__all__ = ["METHODS", "explain", "recheck_seconds"]
