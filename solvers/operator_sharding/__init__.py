"""Methods of operator sharding; importing them loads no solver."""

from planner.solvers.operator_sharding.explain import explain
from planner.solvers.operator_sharding.methods import METHODS, recheck_seconds

__all__ = ["METHODS", "explain", "recheck_seconds"]
