"""Assembles the JSON report on a plan: collectives, memory, alternatives and framework support.

The alternatives are the Pareto front of memory and time, and the runners-up, which are almost as
fast as the optimum. Both hold only uniform plans, which shard all layers alike. A verdict says
whether a framework runs the plan, or else which plan it would run instead. For comparison, the
report also gives the memory by the formulas of the ZeRO paper and of DeepSpeed's estimator.
"""

from collections.abc import Mapping
from dataclasses import asdict
from typing import Any

import numpy as np

from planner.models.base.evaluation import Evaluation
from planner.models.constraints.fields import constraints_of
from planner.models.hierarchical_sharding.evaluate import evaluate, memory_terms, shares_of
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.plan import ShardingPlan, Share, UniformPlan
from planner.models.hierarchical_sharding.view import COLLECTIVES, TIE_RTOL, View
from planner.solvers.hierarchical_sharding.common.uniform_optimum import (
    why_no_uniform_optimum,
    why_not_enumerable,
)
from planner.solvers.hierarchical_sharding.reporting.cautions import cautions
from planner.solvers.hierarchical_sharding.reporting.communication import collective_table
from planner.solvers.hierarchical_sharding.reporting.runners_up import (
    MAX_LISTED,
    MAX_SLOWDOWN,
    Candidate,
    landscape,
)
from planner.solvers.hierarchical_sharding.reporting.verdict import Verdict, verdicts

STATES = ("parameters", "secondary", "gradients", "optimizer")
"""What a plan shards. `secondary` is a second, less sharded copy of the parameters (hpZ)."""


def report(instance: HierarchicalSharding, plan: ShardingPlan) -> Mapping[str, Any]:
    """Return groups, collectives, memory, front, runners-up and verdicts; times in s, sizes in B.

    The report is empty for a malformed plan. Lists of ranks are arrays of shape (groups, members).
    Vectors give a state's number of shards at each level, innermost first.
    """
    evaluation = evaluate(instance, plan)
    time, memory = (objective.value for objective in evaluation.objectives)
    if time is None or memory is None:
        return {}

    table = collective_table(instance, plan)
    groups = [
        {
            "used_by": list(group.used_by),
            "size": group.size,
            "count": group.count,
            "ranks": group.ranks,
        }
        for group in table.groups
    ]
    times = {name: value for name, value in evaluation.metrics.items() if name.endswith("_time")}
    return {
        "levels": list(instance.view.machine.names),
        "fanouts": list(instance.view.machine.fanout),
        "states": [_states(instance.view, share) for share in shares_of(instance.view, plan)],
        "collectives": [asdict(row) for row in table.rows],
        "groups": groups,
        "time": times,
        "memory": _memory(instance.view, evaluation),
        **_alternatives(instance, time, memory),
        "frameworks": [
            verdict_values(verdict, instance.view) for verdict in verdicts(instance, plan)
        ],
        "cautions": [asdict(caution) for caution in cautions(instance, plan)],
    }


def plan_values(plan: UniformPlan, view: View) -> dict[str, Any]:
    """Return a uniform plan as plain values.

    `keep` says whether gathered parameters stay in memory for the backward pass. A schedule is a
    micro-batch size with a recomputation, and `bits` is the number width of each collective.
    """
    sharding = plan.sharding
    schedule = view.schedules[plan.schedule]
    return {
        **{state: list(getattr(sharding, state)) for state in STATES},
        "keep": sharding.keep,
        "schedule": schedule.name,
        "microbatches": schedule.microbatches,
        "bits": {name: getattr(sharding.bits, name) for name in COLLECTIVES},
    }


def verdict_values(verdict: Verdict, view: View) -> dict[str, Any]:
    """Return a verdict as plain values.

    `nearest` is the plan itself if the framework can run it, or else the framework's best plan that
    fits in memory, if any. The metrics are those of `nearest`; `lost_time` and `lost_memory` are
    its excess over the plan.
    """
    nearest = verdict.nearest
    metrics = ("time", "memory", "lost_time", "lost_memory", "overhead", "fits")
    return {
        "framework": verdict.framework,
        "expressible": verdict.expressible,
        "refusal": verdict.refusal,
        "nearest": None if nearest is None else _nearest_values(nearest.plan, view),
        **{name: None if nearest is None else getattr(nearest, name) for name in metrics},
        "reason": verdict.reason,
    }


def _nearest_values(plan: ShardingPlan, view: View) -> dict[str, Any]:
    if isinstance(plan, UniformPlan):
        return plan_values(plan, view)
    return plan.model_dump(mode="json")


def _states(view: View, share: Share) -> dict[str, Any]:
    """Return the shard count and the replica count of each state, for some layers.

    A `share` is `count` layers of the class `layer` that have the same sharding. The `fanout` of a
    class is its number of data-parallel devices or groups at each level.
    """
    layer = next(layer for layer in view.layers if layer.name == share.layer)
    devices = int(np.prod(layer.fanout))
    shards = {state: int(np.prod(getattr(share.sharding, state))) for state in STATES}
    return {
        "layer": share.layer,
        "layers": share.count,
        "vectors": {state: list(getattr(share.sharding, state)) for state in STATES},
        "pieces": shards,
        "replicas": {state: devices // count for state, count in shards.items()},
        "keep": share.sharding.keep,
    }


def _memory(view: View, evaluation: Evaluation) -> dict[str, Any]:
    return {
        "total": evaluation.metrics["memory"],
        "limit": view.memory,
        "headroom": evaluation.metrics["memory_headroom"],
        "terms": memory_terms(evaluation),
        "conventions": {
            "zero_paper": memory_by_stage(view),
            "deepspeed_estimator": deepspeed_estimate(view),
        },
    }


def _alternatives(instance: HierarchicalSharding, time: float, memory: float) -> dict[str, Any]:
    """Return the front of uniform plans and the runners-up of a plan of this time and memory."""
    if constraints_of(instance):
        return {"front": None, "runner_ups": None, "front_note": "they would ignore `constraints`"}

    view = instance.view
    alternatives = landscape(view)
    if alternatives is None:
        return {"front": None, "runner_ups": None, "front_note": why_no_uniform_optimum(view)}

    def is_other(candidate: Candidate) -> bool:
        """Return whether it differs from the plan by more than `TIE_RTOL`."""
        same_time = abs(candidate.time - time) <= TIE_RTOL * time
        return not (same_time and abs(candidate.memory - memory) <= TIE_RTOL * memory)

    front = [_candidate_values(candidate, view) for candidate in alternatives.front]
    if alternatives.near is None:  # There are too many plans to enumerate the runners-up.
        return {"front": front, "runner_ups": None, "front_note": why_not_enumerable(view)}

    # `near` lists the best of the `near_count` plans within `MAX_SLOWDOWN` of the optimum. The plan
    # is no runner-up of itself, so it leaves both the list and the count.
    others = [candidate for candidate in alternatives.near if is_other(candidate)]
    count = alternatives.near_count - (len(alternatives.near) - len(others))
    return {
        "front": front,
        "runner_ups": {
            "within": MAX_SLOWDOWN,
            "count": count,
            "plans": [_candidate_values(candidate, view) for candidate in others[:MAX_LISTED]],
        },
    }


def _candidate_values(candidate: Candidate, view: View) -> dict[str, Any]:
    """Return a candidate's costs, and its plan where that is known."""
    costs = {"memory": candidate.memory, "time": candidate.time}
    return costs if candidate.plan is None else costs | plan_values(candidate.plan, view)


def memory_by_stage(view: View) -> Mapping[str, float]:
    """Return the bytes of state per device at each ZeRO stage, by the formulas of the paper.

    See arXiv 1910.02054, section 5. Stage 1 shards the optimizer state, stage 2 also the gradients,
    and stage 3 also the weights.
    """
    parameters = view.parameters
    devices = view.machine.devices
    weight, gradient, optimizer = view.parameter_bytes, view.gradient_bytes, view.optimizer_bytes
    return {
        "stage_0": (weight + gradient + optimizer) * parameters,
        "stage_1": (weight + gradient + optimizer / devices) * parameters,
        "stage_2": (weight + (gradient + optimizer) / devices) * parameters,
        "stage_3": (weight + gradient + optimizer) * parameters / devices,
    }


def deepspeed_estimate(view: View) -> Mapping[str, float]:
    """Return bytes per device by the estimator in DeepSpeed's code, without offloading.

    The formulas are those of `estimate_zero2_model_states_mem_needs` and
    `estimate_zero3_model_states_mem_needs`. They count gradients in fp32, which gives 18 sharded
    bytes per parameter. For Psi parameters on N devices, DeepSpeed's documentation instead prints
    stage 2 as 4 Psi + 16 Psi / N.
    """
    parameters = view.parameters
    devices = view.machine.devices
    largest_layer = max(layer.largest_unit for layer in view.layers)
    return {
        "stage_2": 2 * parameters + 18 * parameters / devices,
        "stage_3": 4 * largest_layer + 18 * parameters / devices,
    }
