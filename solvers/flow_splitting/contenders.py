"""The ways to run a fabric that `compare` shows side by side."""

from planner.models.flow_splitting.instance import FlowSplitting
from planner.solvers.contract import Contender

PINNING_SECONDS = 20.0
"""Pinning flows is NP-hard, and a comparison should not wait for the last percent of a proof."""


def contenders(instance: FlowSplitting) -> list[Contender]:
    """Return static, hashed, pinned and adaptive routing, the last two whatever `splitting` is."""
    has_tables = instance.topology.forwarding is not None
    is_default = has_tables or instance.workload.training is not None
    return [
        Contender(
            name="tables",
            method="tables",
            meaning="static routing by the fabric's own forwarding tables",
            is_default=has_tables,
        ),
        Contender(
            name="ecmp",
            method="ecmp",
            meaning="switches choose among the shortest paths without regard to load",
            is_default=is_default,
        ),
        Contender(
            name="pinned",
            changes={"workload.splitting": "whole", "limits": {}},
            meaning="each flow whole on one planned path; needs control over paths",
            is_default=is_default,
            time_limit=PINNING_SECONDS,
        ),
        Contender(
            name="adaptive",
            changes={"workload.splitting": "free", "limits": {}},
            meaning="ideal adaptive routing, with flows split freely; real switches are no faster",
            is_relaxation=True,
            is_default=is_default,
        ),
    ]
