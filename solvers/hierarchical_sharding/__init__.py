"""Methods of hierarchical sharding."""

from planner.solvers.hierarchical_sharding.methods import METHODS, recheck_seconds

__all__ = ["METHODS", "recheck_seconds"]
