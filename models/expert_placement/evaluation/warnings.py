"""Warnings that a placement's objective or time estimates may not hold in a serving engine.

`find_warnings` runs one independent check after another on the instance, the plan and its metrics.
`WARNINGS` gives the meaning, an example and the fix of each code, for the reference manual.

The *profile* is the recorded routing that is planned on, and a *step* is one batch or time window
of it. The *contiguous* placement has the experts in index order. An expert *group* is a block of
consecutive experts; in group-limited routing, a token chooses its experts from only a few groups.
"""

import math
from collections.abc import Iterator, Mapping

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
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
MIN_TOKENS_PER_EXPERT = 10
"""With this many tokens, chance does not leave half of the expert ids unused in every layer."""

# The following are tuning values.
UNBALANCED_RATIO = 1.25
"""Peak-to-average load above which a plan for traffic gets a warning."""
UNDERSTATED_RATIO = 1.01
"""Warning threshold for the expected number of activated experts, relative to the objective."""
NOTABLE_RATIO = 1.05
"""Warning threshold for the ratio of per-step to total balance, or of remote nodes per token."""
MAX_SAMPLED_TOKENS = 1024
"""Maximum number of tokens of a trace, evenly spaced, whose remote nodes are counted."""
ASSUMED_TOP_K = 8
"""Experts per token in the estimate of remote nodes, if the model does not give them."""


def find_warnings(
    view: View, plan: Placement, metrics: Mapping[str, Metric]
) -> Iterator[PlanWarning]:
    """Yield the warnings of a well-formed plan with these metrics."""
    yield from _exceeded_memory(view, metrics)
    yield from _cumulative_loads(view)
    yield from _ineffective_objective(view)
    yield from _uncapped_load(view, metrics)
    yield from _unbalanced_steps(view, metrics)
    yield from _overfitted_plan(view, metrics)
    yield from _irregular_topology(view)
    yield from _assumed_values(view, metrics)
    yield from _partial_recording(view)
    yield from _spread_groups(view, plan)
    yield from _activated_replicas(view, plan)


def _groups_must_stay_on_nodes(view: View) -> bool:
    """Return whether `limits.groups_on_nodes` is in force."""
    return view.groups > 0


def _groups_can_stay_on_nodes(view: View) -> bool:
    """Return whether the expert groups divide evenly over several equal nodes."""
    return view.node_groups > 0


def _exceeded_memory(view: View, metrics: Mapping[str, Metric]) -> Iterator[PlanWarning]:
    """Warn if the weights do not fit into the memory of a GPU."""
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
    """Warn if the loads never fall, and the user has not said whether they are running totals."""
    if view.fields.workload.loads is None or view.fields.workload.cumulative is not None:
        return

    routings = [routing for routing in (view.profile, view.evaluation) if routing is not None]
    steps = np.concatenate([routing.records for routing in routings])
    earlier = steps[:-1]
    later = steps[1:]
    if len(steps) > 2 and (later >= earlier).all() and (later > earlier).sum() >= MIN_RISES:
        message = (
            f"No count falls in {len(steps)} steps. Counters that are never reset make the balance "
            "look too good: `--set workload.cumulative=true` plans on their differences."
        )
        yield PlanWarning(code="expert-loads-cumulative", field="workload.loads", message=message)


def _ineffective_objective(view: View) -> Iterator[PlanWarning]:
    """Warn if the objective counts a cost that no placement changes in this runtime or trace."""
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


def _uncapped_load(view: View, metrics: Mapping[str, Metric]) -> Iterator[PlanWarning]:
    """Warn if a plan for traffic overloads a GPU, and a load cap could prevent that."""
    fields = view.fields
    is_traffic_objective = fields.objective in ("affinity", "max_link", "fan_out")
    if not is_traffic_objective or fields.limits.peak_to_average is not None:
        return
    if view.fills_slots:
        return  # Spare slots are filled with replicas, which cannot be combined with a cap.
    if view.slots == 1:
        return  # The heaviest expert already has a GPU to itself.

    ratio = metrics["peak_to_average"]
    if isinstance(ratio, float) and ratio > UNBALANCED_RATIO:
        yield PlanWarning(
            code="placement-unbalanced",
            field="limits.peak_to_average",
            message=f"The busiest GPU receives {ratio:.2f} times the mean load; "
            "`limits.peak_to_average` caps that.",
        )


def _unbalanced_steps(view: View, metrics: Mapping[str, Metric]) -> Iterator[PlanWarning]:
    """Warn if the objective `load` balances the total load, but not the single steps."""
    if view.fields.objective != "load":
        return

    per_step = metrics.get("step_balance")
    total = metrics["peak_to_average_weighted"]
    if (
        isinstance(per_step, float)
        and isinstance(total, float)
        and per_step > NOTABLE_RATIO * total
    ):
        yield PlanWarning(
            code="placement-unbalanced",
            field="objective",
            message=f"Max/mean is {total:.2f} for the total load but {per_step:.2f} per step, and "
            "GPUs wait for the busiest one in every step. Solve with `--set objective=step_load`.",
        )


def _overfitted_plan(view: View, metrics: Mapping[str, Metric]) -> Iterator[PlanWarning]:
    """Warn if the plan beats the contiguous placement on the profile but not on held-out tokens."""
    profile_ratio = metrics["profile_to_contiguous"]
    held_out_ratio = metrics.get("evaluation_to_contiguous")
    if not isinstance(profile_ratio, float) or not isinstance(held_out_ratio, float):
        return

    if profile_ratio < 1 <= held_out_ratio:
        yield PlanWarning(
            code="placement-overfitted",
            field="workload.loads" if view.profile.trace is None else "workload.trace",
            message="The plan beats the contiguous placement on the profile tokens only: on the "
            f"held-out ones it costs {held_out_ratio:.3g} times as much. Record more tokens.",
        )


def _irregular_topology(view: View) -> Iterator[PlanWarning]:
    """Warn if the working GPUs do not suit the expert groups or the engine's replica rule."""
    fields = view.fields
    if fields.limits.groups_on_nodes and not _groups_must_stay_on_nodes(view):
        yield PlanWarning(
            code="expert-groups-ignored",
            field="limits.groups_on_nodes",
            message=f"`limits.groups_on_nodes` is ignored, as in EPLB: {view.model.groups} groups "
            f"cannot be divided evenly among {view.nodes} nodes with {view.gpus} GPUs.",
        )

    if view.rule is None:
        return

    sizes = np.bincount(view.node)
    degree = fields.topology.tensor_parallel
    if fields.split == "nearest" and sizes.min() != sizes.max():
        message = (
            f"SGLang assumes equal nodes, but these have {sizes.min()} to {sizes.max()} working "
            "GPUs, so its balance will differ. Leave out whole nodes, or as many GPUs on each."
        )
    elif fields.split == "by_rank" and view.gpus % degree != 0:
        message = (
            f"{view.gpus} GPUs cannot form tensor-parallel groups of {degree}. Leave out more GPUs."
        )
    else:
        return
    yield PlanWarning(code="expert-ranks-irregular", field="topology.failed_gpus", message=message)


def _spread_groups(view: View, plan: Placement) -> Iterator[PlanWarning]:
    """Warn if tokens reach notably more nodes than if each expert group stayed on one node."""
    minimises_peak_load = view.fields.balances
    if not minimises_peak_load:
        return
    if not _groups_can_stay_on_nodes(view) or _groups_must_stay_on_nodes(view):
        return

    in_order = np.tile(np.arange(view.experts), (view.layers, 1))
    planned = _remote_nodes(view, plan.experts)
    grouped = _remote_nodes(view, in_order)

    basis = "traced"
    if view.profile.trace is None:
        basis = "estimated"
    if planned > NOTABLE_RATIO * grouped:
        yield PlanWarning(
            code="expert-groups-ignored",
            field="limits.groups_on_nodes",
            message=f"The plan spreads expert groups, so a token reaches {planned:.1f} remote "
            f"nodes per layer, against {grouped:.1f} with groups on nodes as in hierarchical EPLB "
            f"({basis}). `--set limits.groups_on_nodes=true` gives up balance for less traffic.",
        )


def _remote_nodes(view: View, experts: IntArray) -> float:
    """Return the mean number of other nodes that a token is sent to in a layer.

    `experts` [layers, slots] holds the expert in each slot, node by node.
    """
    trace = view.profile.trace
    token_misses = []  # For each layer, the mean chance that a token does not reach a given node.
    for layer in range(view.layers):
        expert_miss = 1 - _dispatch_chances(view, experts[layer])
        if trace is None:
            token_misses.append(_estimated_token_miss(view, layer, expert_miss))
        else:
            token_misses.append(_traced_token_miss(trace[:, layer], expert_miss))

    other_nodes = view.nodes - 1
    return float(other_nodes * (1 - np.mean(token_misses)))


def _dispatch_chances(view: View, slot_experts: IntArray) -> FloatArray:
    """Return [nodes, experts]: the chance that a node gets another node's token for an expert."""
    replicas = by_expert(slot_experts.reshape(view.nodes, -1), view.experts)
    chances: FloatArray = replicas / replicas.sum(axis=0)
    if view.fields.split == "nearest":
        # A node with a replica keeps its tokens, so only this share of the other nodes sends any.
        nodes_without_replica = (replicas == 0).sum(axis=0)
        chances *= nodes_without_replica / (view.nodes - 1)
    return chances


def _traced_token_miss(layer_trace: NDArray[np.int16], expert_miss: FloatArray) -> float:
    """Return the mean chance that all experts of a traced token miss a given node.

    `expert_miss` [nodes, experts] is that chance for a single expert.
    """
    stride = math.ceil(len(layer_trace) / MAX_SAMPLED_TOKENS)
    chosen = layer_trace[::stride]  # [tokens, k] expert ids, padded with -1
    token_miss = expert_miss[:, chosen].prod(axis=2, where=chosen >= 0)  # [nodes, tokens]
    return float(token_miss.mean())


def _estimated_token_miss(view: View, layer: int, expert_miss: FloatArray) -> float:
    """Estimate `_traced_token_miss` from a layer's loads, if there is no trace.

    A token is assumed to draw half of the groups uniformly, and equally many experts from each, in
    proportion to their loads.
    """
    groups = view.node_groups
    top_k = view.model.experts_per_token or ASSUMED_TOP_K
    drawn_groups = min(groups // 2, top_k)
    draws_per_group = top_k / drawn_groups

    # 1. One draw from a group misses a node with the mean chance of its experts, weighted by load.
    loads = view.profile.loads[layer].reshape(groups, -1) + 1e-9  # Avoids 0 / 0 in an idle group.
    by_group = expert_miss.reshape(view.nodes, groups, -1)
    one_draw_misses = (by_group * loads).sum(axis=2) / loads.sum(axis=1)  # [nodes, groups]

    # 2. The draws are independent, so their chances multiply.
    all_draws_miss = one_draw_misses**draws_per_group

    # 3. So do the chances of the drawn groups. Average that product over all sets of groups.
    sums = [_sum_of_products(of_node, drawn_groups) for of_node in all_draws_miss]
    return float(np.mean(sums) / math.comb(groups, drawn_groups))


def _sum_of_products(values: FloatArray, size: int) -> float:
    """Return the sum of the products of all subsets of this size: ab + ac + bc for [a, b, c] and 2.

    It is a coefficient of the polynomial (x + a)(x + b)(x + c).
    """
    return float(np.poly(-values)[size])


def _assumed_values(view: View, metrics: Mapping[str, Metric]) -> Iterator[PlanWarning]:
    """Warn if a time estimate relies on a value that the instance does not give."""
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


def _partial_recording(view: View) -> Iterator[PlanWarning]:
    """Warn if the recording lacks some of each token's experts, or a range of expert ids."""
    model = view.model
    trace = view.profile.trace
    needs_all_experts = view.fields.objective not in ("affinity", "max_link")
    if needs_all_experts and trace is not None and trace.shape[2] < (model.experts_per_token or 0):
        yield PlanWarning(
            code="expert-trace-partial",
            field="workload.trace",
            message=f"The trace holds {trace.shape[2]} of the {model.experts_per_token} experts "
            "of each token, so the load and traffic of the others are not counted. Record all.",
        )

    used_ids = np.flatnonzero(view.profile.loads.any(axis=0))
    has_enough_tokens = view.profile.loads.sum() >= MIN_TOKENS_PER_EXPERT * view.experts
    if has_enough_tokens and np.ptp(used_ids) < view.experts // 2:
        yield PlanWarning(
            code="expert-trace-partial",
            field="workload.loads" if trace is None else "workload.trace",
            message=f"The recording looks incomplete: in every layer only experts {used_ids[0]} to "
            f"{used_ids[-1]} of {view.experts} have tokens, as in one rank's counts. "
            "Record all ranks.",
        )


def _activated_replicas(view: View, plan: Placement) -> Iterator[PlanWarning]:
    """Warn if more experts are active than the objective says, once each token picks a replica."""
    if view.fields.objective != "activated_experts" or not view.has_replicas:
        return

    # With one token per expert, the load of a slot is its share of the expert's tokens.
    placed = plan.by_gpu(view)
    shares = slot_loads(np.ones_like(view.profile.loads), placed, plan.shares)

    # A replica is active in a step unless all tokens of its expert pick other replicas.
    expected = 0.0
    for layer, slots in enumerate(placed):
        tokens = view.profile.by_step(layer)[:, slots]  # [steps, GPUs, slots]
        chance_active = 1 - (1 - shares[layer]) ** tokens
        active_per_gpu = chance_active.mean(axis=0).sum(axis=1)
        expected += (active_per_gpu / view.speed).max()

    objective = layer_costs(view, view.profile, placed, plan.shares).sum()
    if expected > UNDERSTATED_RATIO * objective:
        yield PlanWarning(
            code="replicas-activated-together",
            field=view.slots_field,
            message=f"{objective:.4g} activated experts assumes that one replica takes all tokens "
            f"of a step; an engine that spreads them activates {expected:.4g}. Plan without "
            "replicas, or use `objective: load`.",
        )
