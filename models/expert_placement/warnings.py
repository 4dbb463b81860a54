"""Why the objective or a time of a placement may not hold in a serving engine."""

from collections.abc import Iterator, Mapping

import numpy as np

from planner.models.base.evaluation import Metric, PlanWarning
from planner.models.expert_placement import costs
from planner.models.expert_placement.plan import Placement
from planner.models.expert_placement.view import View

WARNINGS = {
    "placement-without-effect": (
        "The objective counts a cost that no placement changes in this runtime or trace.",
        "`objective: affinity` with `runtime_model: dispatch_combine`",
        "Use the objective that the message names.",
    ),
    "placement-unbalanced": (
        "The plan saves traffic but loads one GPU far above the mean.",
        "`objective: affinity` without a load cap",
        "Set `limits.peak_to_average`.",
    ),
    "placement-overfitted": (
        "On held-out tokens the plan is no better than the contiguous placement.",
        "a trace of 100 tokens",
        "Record more tokens.",
    ),
    "expert-groups-ignored": (
        "Expert groups cannot be divided evenly among the nodes, so they are not kept together.",
        "8 groups on 9 nodes",
        "Change the number of nodes, or remove `limits.groups_on_nodes`.",
    ),
    "replicas-activated-together": (
        "The objective assumes one active replica per expert and step, but engines use several.",
        "`objective: activated_experts` with redundant experts",
        "Plan without redundant experts, or use `objective: load`.",
    ),
    "expert-ranks-irregular": (
        "The engine's replica rule needs equal nodes or whole tensor-parallel groups.",
        "`split: nearest` with one failed GPU on two nodes",
        "List more GPUs in `topology.failed_gpus`.",
    ),
    "expert-figure-assumed": (
        "A time estimate depends on a value that is not given.",
        "`migration_time` on two nodes without `topology.node_bandwidth`",
        "Give the field that the message names.",
    ),
    "expert-trace-partial": (
        "The trace holds fewer experts per token than the model routes to.",
        "a top-1 trace of a top-8 model with `objective: load`",
        "Record all experts of each token.",
    ),
}

UNBALANCED = 1.25
"""Peak-to-average load above which a plan for traffic gets a warning."""
UNDERSTATED = 1.01
"""Ratio of the real to the stated number of activated experts above which a plan gets one."""


def find_warnings(
    view: View, plan: Placement, metrics: Mapping[str, Metric]
) -> Iterator[PlanWarning]:
    """Yield the warnings of a well-formed plan with these metrics."""
    yield from _objective(view)
    yield from _outcome(view, metrics)
    yield from _topology(view)
    yield from _missing_data(view, metrics)
    if view.fields.objective == "activated_experts" and view.has_replicas:
        yield from _activated_replicas(view, plan)


def _objective(view: View) -> Iterator[PlanWarning]:
    goal = view.fields.objective
    runtime = view.fields.runtime_model
    if goal in ("affinity", "max_link") and runtime != "context_coherent":
        message = (
            f"`{goal}` saves no traffic with `runtime_model: {runtime}`, where a token "
            "returns to its own GPU after every layer. Use `load` or `fan_out`."
        )
    elif goal in ("fan_out", "distance") and runtime == "context_coherent":
        message = (
            f"`{goal}` counts dispatch and combine, which `runtime_model: {runtime}` "
            "does not have. Use `affinity`."
        )
    elif goal == "fan_out" and view.profile.records.shape[2] == 1:
        message = "With one expert per token, all placements have the same fan-out. Use `load`."
    else:
        return
    yield PlanWarning(code="placement-without-effect", field="objective", message=message)


def _outcome(view: View, metrics: Mapping[str, Metric]) -> Iterator[PlanWarning]:
    fields = view.fields
    could_cap = (
        fields.objective in ("affinity", "max_link", "fan_out")
        and fields.limits.peak_to_average is None
        and not view.has_copies
        and view.slots > 1
    )
    ratio = metrics["peak_to_average"]
    if could_cap and isinstance(ratio, float) and ratio > UNBALANCED:
        yield PlanWarning(
            code="placement-unbalanced",
            field="limits.peak_to_average",
            message=f"The busiest GPU receives {ratio:.2f} times the mean load; "
            "`limits.peak_to_average` caps that.",
        )
    seen = metrics["profile_to_contiguous"]
    unseen = metrics.get("evaluation_to_contiguous")
    if isinstance(seen, float) and isinstance(unseen, float) and seen < 1 <= unseen:
        yield PlanWarning(
            code="placement-overfitted",
            field="workload.loads" if view.profile.trace is None else "workload.trace",
            message="The plan beats the contiguous placement on the profile tokens only: on the "
            f"held-out ones it costs {unseen:.3g} times as much. Record more tokens.",
        )


def _topology(view: View) -> Iterator[PlanWarning]:
    fields = view.fields
    if fields.limits.groups_on_nodes and not view.groups:
        yield PlanWarning(
            code="expert-groups-ignored",
            field="limits.groups_on_nodes",
            message=f"`limits.groups_on_nodes` is ignored, as in EPLB: {view.model.groups} groups "
            f"cannot be divided evenly among {view.nodes} nodes with {view.gpus} GPUs.",
        )
    sizes = np.bincount(view.node)
    degree = fields.topology.tensor_parallel
    if view.rule and fields.split == "nearest" and np.ptp(sizes):
        message = (
            f"SGLang assumes equal nodes, but these have {sizes.min()} to {sizes.max()} working "
            "GPUs, so its balance will differ. Leave out whole nodes, or as many GPUs on each."
        )
    elif view.rule and fields.split == "by_rank" and view.gpus % degree:
        message = (
            f"{view.gpus} GPUs cannot form tensor-parallel groups of {degree}. Leave out more GPUs."
        )
    else:
        return
    yield PlanWarning(code="expert-ranks-irregular", field="topology.failed_gpus", message=message)


def _missing_data(view: View, metrics: Mapping[str, Metric]) -> Iterator[PlanWarning]:
    model = view.model
    if metrics.get("migration_time") and view.nodes > 1 and not view.fields.topology.node_bandwidth:
        yield PlanWarning(
            code="expert-figure-assumed",
            field="topology.node_bandwidth",
            message="`migration_time` assumes that weights move between nodes as fast as within "
            "one. Give `topology.node_bandwidth`.",
        )
    if "compute_time" in metrics and model.shared_experts and not model.experts_per_token:
        yield PlanWarning(
            code="expert-figure-assumed",
            field="model.experts_per_token",
            message="`compute_time` assumes one routed expert per token to count the work of "
            "shared experts. Give `model.experts_per_token`.",
        )
    trace = view.profile.trace
    needs_all = view.fields.objective not in ("affinity", "max_link")
    if needs_all and trace is not None and trace.shape[2] < (model.experts_per_token or 0):
        yield PlanWarning(
            code="expert-trace-partial",
            field="workload.trace",
            message=f"The trace holds {trace.shape[2]} of the {model.experts_per_token} experts "
            "of each token, so the load and traffic of the others are not counted. Record all.",
        )


def _activated_replicas(view: View, plan: Placement) -> Iterator[PlanWarning]:
    """Compare the objective with its value if each token picks a replica independently."""
    placed = plan.by_gpu(view)
    shares = costs.slot_loads(np.ones_like(view.profile.loads), placed, plan.shares)
    expected = 0.0
    for layer, slots in enumerate(placed):
        tokens = view.profile.by_step(layer)[:, slots]
        chance_active = 1 - (1 - shares[layer]) ** tokens
        expected += (chance_active.mean(axis=0).sum(axis=1) / view.speed).max()
    stated = costs.layer_costs(view, view.profile, placed, plan.shares).sum()
    if expected > UNDERSTATED * stated:
        has_slots = view.fields.limits.slots_per_gpu is not None
        yield PlanWarning(
            code="replicas-activated-together",
            field="limits.slots_per_gpu" if has_slots else "limits.redundant_experts",
            message=f"{stated:.4g} activated experts assumes that one replica takes all tokens of "
            f"a step; an engine that spreads them activates {expected:.4g}. Plan without "
            "replicas, or use `objective: load`.",
        )
