"""Warnings that a placement's objective or time estimates may not hold in a serving engine."""

import math
from collections.abc import Iterator, Mapping

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import Metric, PlanWarning
from planner.models.base.quantities import SIZE
from planner.models.base.readable import readable
from planner.models.expert_placement.costs.memory import missing_memory, other_weights
from planner.models.expert_placement.costs.objectives import by_expert, layer_costs, slot_loads
from planner.models.expert_placement.plan import Placement
from planner.models.expert_placement.view import View

WARNINGS = {
    "placement-without-effect": (
        "The objective counts a cost that no placement changes in this runtime or trace.",
        "`objective: affinity` with `runtime_model: dispatch_combine`",
        "Use the objective that the message names.",
    ),
    "placement-unbalanced": (
        "One GPU is loaded far above the mean, in total or per step, and the objective ignores it.",
        "`objective: affinity` without a load cap",
        "Set `limits.peak_to_average`, or replace `objective: load` by `step_load`.",
    ),
    "placement-overfitted": (
        "On held-out tokens the plan is no better than the contiguous placement.",
        "a trace of 100 tokens",
        "Record more tokens.",
    ),
    "expert-groups-ignored": (
        "Expert groups are spread over nodes: they do not divide evenly, or no limit keeps them.",
        "8 groups on 9 nodes",
        "Set `limits.groups_on_nodes`, with a number of nodes that divides the groups.",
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
        "The recording lacks some of each token's experts, or the experts of some ranks.",
        "a top-1 trace of a top-8 model with `objective: load`",
        "Record all experts of each token, on all ranks.",
    ),
    "expert-loads-cumulative": (
        "No count ever falls, so the steps look like readings of counters that are never reset.",
        "running totals as `workload.loads`",
        "Set `workload.cumulative` to true, or to false if they are steps.",
    ),
    "experts-exceed-memory": (
        "A GPU's experts, with the other weights of a known model, exceed its memory.",
        "DeepSeek-V3 on eight H100",
        "Use more GPUs or fewer slots, or set `model.bytes_per_weight` for quantised weights.",
    ),
}

MIN_RISES = 12
"""Counts that must rise from step to step, while none falls, to rule out chance."""
UNBALANCED = 1.25
"""Peak-to-average load above which a plan for traffic gets a warning."""
UNDERSTATED = 1.01
"""Warning threshold for the ratio of the real to the stated number of activated experts."""
NOTABLE = 1.05
"""Warning threshold for the ratio of per-step to total balance, or of remote nodes per token."""
SAMPLE = 1024
"""Maximum number of tokens of a trace, evenly spaced, whose remote nodes are counted."""


def find_warnings(
    view: View, plan: Placement, metrics: Mapping[str, Metric]
) -> Iterator[PlanWarning]:
    """Yield the warnings of a well-formed plan with these metrics."""
    yield from _exceeded_memory(view, metrics)
    yield from _cumulative_loads(view)
    yield from _ineffective_objective(view)
    yield from _poor_balance_or_fit(view, metrics)
    yield from _irregular_topology(view)
    yield from _missing_data(view, metrics)
    if view.fields.balances and view.node_groups and not view.groups:
        yield from _spread_groups(view, plan)
    if view.fields.objective == "activated_experts" and view.has_replicas:
        yield from _activated_replicas(view, plan)


def _exceeded_memory(view: View, metrics: Mapping[str, Metric]) -> Iterator[PlanWarning]:
    missing = missing_memory(view, metrics.get("memory_per_gpu"))
    if missing is None:
        return

    field = "model.bytes_per_weight"
    uncounted = "the KV cache" if other_weights(view, view.gpus) else "attention and the KV cache"
    message = (
        f"A GPU lacks {readable(missing, SIZE)} at `{field}: {view.model.bytes_per_weight:g}`, "
        f"without counting {uncounted}."
    )
    yield PlanWarning(code="experts-exceed-memory", field=field, message=message)


def _cumulative_loads(view: View) -> Iterator[PlanWarning]:
    if view.fields.workload.loads is None or view.fields.workload.cumulative is not None:
        return
    steps = np.concatenate([part.records for part in (view.profile, view.evaluation) if part])
    later, earlier = steps[1:], steps[:-1]
    if len(steps) > 2 and (later >= earlier).all() and (later > earlier).sum() >= MIN_RISES:
        message = (
            f"No count falls in {len(steps)} steps. Counters that are never reset make the balance "
            "look too good: `--set workload.cumulative=true` plans on their differences."
        )
        yield PlanWarning(code="expert-loads-cumulative", field="workload.loads", message=message)


def _ineffective_objective(view: View) -> Iterator[PlanWarning]:
    objective = view.fields.objective
    runtime = view.fields.runtime_model
    if objective in ("affinity", "max_link") and runtime != "context_coherent":
        message = (
            f"`{objective}` saves no traffic with `runtime_model: {runtime}`, where a token "
            "returns to its own GPU after every layer. Use `load` or `fan_out`."
        )
    elif objective in ("fan_out", "distance") and runtime == "context_coherent":
        message = (
            f"`{objective}` counts dispatch and combine, which `runtime_model: {runtime}` "
            "does not have. Use `affinity`."
        )
    elif objective == "fan_out" and view.profile.records.shape[2] == 1:
        message = "With one expert per token, all placements have the same fan-out. Use `load`."
    else:
        return
    yield PlanWarning(code="placement-without-effect", field="objective", message=message)


def _poor_balance_or_fit(view: View, metrics: Mapping[str, Metric]) -> Iterator[PlanWarning]:
    fields = view.fields
    could_cap = (
        fields.objective in ("affinity", "max_link", "fan_out")
        and fields.limits.peak_to_average is None
        and not view.fills_slots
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
    steps = metrics.get("step_balance") if fields.objective == "load" else None
    total = metrics["peak_to_average_weighted"]
    if isinstance(steps, float) and isinstance(total, float) and steps > NOTABLE * total:
        yield PlanWarning(
            code="placement-unbalanced",
            field="objective",
            message=f"Max/mean is {total:.2f} for the total load but {steps:.2f} per step, and "
            "GPUs wait for the busiest one in every step. Solve with `--set objective=step_load`.",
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


def _irregular_topology(view: View) -> Iterator[PlanWarning]:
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


def _spread_groups(view: View, plan: Placement) -> Iterator[PlanWarning]:
    in_order = np.tile(np.arange(view.experts), (view.layers, 1))
    spread, kept = _remote_nodes(view, plan.experts), _remote_nodes(view, in_order)
    basis = "traced"
    if view.profile.trace is None:
        basis = "estimated, as if each token chose from half of the groups"
    if spread > NOTABLE * kept:
        yield PlanWarning(
            code="expert-groups-ignored",
            field="limits.groups_on_nodes",
            message=f"The plan spreads expert groups, so a token reaches {spread:.1f} remote nodes "
            f"per layer, against {kept:.1f} with groups on nodes as in hierarchical EPLB ({basis})"
            ". `--set limits.groups_on_nodes=true` gives up balance for less traffic.",
        )


def _remote_nodes(view: View, experts: IntArray) -> float:
    """Return the mean number of other nodes that a token is sent to in a layer."""
    nodes, trace, missed = view.nodes, view.profile.trace, []
    groups, top_k = view.node_groups, view.model.experts_per_token or 8
    drawn = min(groups // 2, top_k)
    for layer, loads in enumerate(view.profile.loads.reshape(view.layers, groups, -1) + 1e-9):
        replicas = by_expert(experts[layer].reshape(nodes, -1), view.experts)
        hit = replicas / replicas.sum(axis=0)
        if view.fields.split == "nearest":  # Only the nodes without a replica send.
            hit *= (replicas == 0).sum(axis=0) / (nodes - 1)
        if trace is not None:
            chosen = trace[:: -(-len(trace) // SAMPLE), layer]
            missed.append((1 - hit[:, chosen]).prod(axis=2, where=chosen >= 0).mean())
            continue
        # A token draws groups uniformly, and equally many experts from each by load. `poly` sums
        # the chance of missing a node over all sets of groups.
        by_group = ((1 - hit).reshape(nodes, groups, -1) * loads).sum(axis=2) / loads.sum(axis=1)
        sums = [np.poly(-row)[drawn] for row in by_group ** (top_k / drawn)]
        missed.append(np.mean(sums) / math.comb(groups, drawn))
    return float((nodes - 1) * (1 - np.mean(missed)))


def _missing_data(view: View, metrics: Mapping[str, Metric]) -> Iterator[PlanWarning]:
    model = view.model
    if metrics.get("migration_time") and view.nodes > 1 and not view.fields.topology.node_bandwidth:
        yield PlanWarning(
            code="expert-figure-assumed",
            field="topology.node_bandwidth",
            message="`migration_time` assumes that weights move between nodes as fast as within "
            "one, as does `migration_pause`. Give `topology.node_bandwidth`.",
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
    used = np.flatnonzero(view.profile.loads.any(axis=0))
    # With ten tokens per expert, chance does not leave half of the ids unused in every layer.
    if view.profile.loads.sum() >= 10 * view.experts and np.ptp(used) < view.experts // 2:
        yield PlanWarning(
            code="expert-trace-partial",
            field="workload.loads" if trace is None else "workload.trace",
            message=f"The recording looks incomplete: in every layer only experts {used[0]} to "
            f"{used[-1]} of {view.experts} have tokens, as in one rank's counts. Record all ranks.",
        )


def _activated_replicas(view: View, plan: Placement) -> Iterator[PlanWarning]:
    """Compare the objective with its value if each token picks a replica independently."""
    placed = plan.by_gpu(view)
    shares = slot_loads(np.ones_like(view.profile.loads), placed, plan.shares)
    expected = 0.0
    for layer, slots in enumerate(placed):
        tokens = view.profile.by_step(layer)[:, slots]
        chance_active = 1 - (1 - shares[layer]) ** tokens
        expected += (chance_active.mean(axis=0).sum(axis=1) / view.speed).max()
    stated = layer_costs(view, view.profile, placed, plan.shares).sum()
    if expected > UNDERSTATED * stated:
        yield PlanWarning(
            code="replicas-activated-together",
            field=view.slots_field,
            message=f"{stated:.4g} activated experts assumes that one replica takes all tokens of "
            f"a step; an engine that spreads them activates {expected:.4g}. Plan without "
            "replicas, or use `objective: load`.",
        )
