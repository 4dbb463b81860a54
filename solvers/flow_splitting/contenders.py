"""The routing schemes that `compare` shows by default: tables, ECMP, pinned and adaptive.

Each contender is a method together with overrides of the instance.
"""

import numpy as np

from planner.models.flow_splitting.instance import FlowSplitting
from planner.solvers.contract import Contender
from planner.solvers.flow_splitting.baselines.queue_pairs import format_time, tune_queue_pairs
from planner.solvers.flow_splitting.core.answer import cannot_list

PINNING_SECONDS = 20.0
"""Pinning flows is NP-hard, and a comparison should not wait for the last percent of a proof."""
PINNING_NEEDS = {"per_target": "one next hop per target", "per_flow": "needs control over paths"}
FREE = {"workload.splitting": "free", "workload.routes": "per_flow", "limits": {}}


def contenders(instance: FlowSplitting) -> list[Contender]:
    """Return static, hashed, pinned and adaptive routing, the last two whatever `splitting` is."""
    has_tables = instance.topology.forwarding is not None
    is_loadable = instance.topology.kind == "leaf_spine" and cannot_list(instance) is None
    routes = "per_target" if is_loadable else "per_flow"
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
            changes={} if instance.workload.routes == "per_flow" else FREE,
            meaning="each flow is hashed once onto a shortest path, without regard to load",
            is_default=is_default,
        ),
        *_tuned_ecmp(instance),
        Contender(
            name="pinned",
            changes={"workload.splitting": "whole", "workload.routes": routes, "limits": {}},
            meaning=f"each flow whole on one planned path; {PINNING_NEEDS[routes]}",
            is_default=is_default,
            time_limit=PINNING_SECONDS,
        ),
        Contender(
            name="adaptive",
            changes=FREE,
            meaning="ideal adaptive routing, with flows split freely; real switches are no faster",
            is_relaxation=True,
            is_default=is_default,
        ),
    ]


def _tuned_ecmp(instance: FlowSplitting) -> list[Contender]:
    tuning = None if instance.is_infiniband else tune_queue_pairs(instance)
    if tuning is None:
        return []
    default = format_time(instance, tuning.times[1].mean)
    options = {"queue_pairs": tuning.count, "draws": tuning.times[tuning.count].draws}
    meaning = f"ECMP with NCCL_IB_QPS_PER_CONNECTION={tuning.count}; the default takes {default}"
    if any(np.max(step.connections) > 1 for step in instance.view.steps):
        meaning += ", as NCCL hashes several connections per flow where `ecmp` hashes one"
    row = Contender(
        name="ecmp_tuned",
        method="ecmp",
        changes=FREE,
        options=options,
        meaning=meaning,
        follows="ecmp",
    )
    return [row]
