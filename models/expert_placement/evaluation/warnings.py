"""Warnings that a placement's objective or time estimates may not hold in a serving engine.

A placement assigns the experts of a mixture-of-experts model to GPUs. The contiguous placement has
them in index order, and a step is one batch of tokens.

`find_warnings` runs one independent check after another on the instance, the plan and its metrics.
`WARNINGS` gives the meaning, an example and the fix of each code, for the reference manual.
"""

from collections.abc import Iterator, Mapping

from planner.models.base.evaluation import Metric, PlanWarning
from planner.models.expert_placement.costs.placed_by_time import is_placed_by_time
from planner.models.expert_placement.evaluation.input_warnings import (
    assumed_values,
    cumulative_loads,
    ineffective_objective,
    irregular_topology,
    partial_recording,
)
from planner.models.expert_placement.evaluation.plan_warnings import (
    activated_replicas,
    exceeded_memory,
    overfitted_plan,
    spread_groups,
    unbalanced_steps,
    uncapped_load,
)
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
    "server-does-not-start": (
        "The weights leave too little of a GPU for activations and a KV cache, or a load is stated "
        "and SGLang cannot run the model on these GPUs.",
        "DeepSeek-V3 in BF16 on 32 H100",
        "Use more GPUs or fewer slots, or set `model.bytes_per_weight` for quantised weights.",
    ),
    "load-exceeds-memory": (
        "The KV cache or the largest batch holds fewer requests or tokens than are stated.",
        "4,096 requests of 4,096 tokens for DeepSeek-V3 on 16 H100",
        "Use more GPUs or fewer slots, or set `model.bytes_per_cached_value: 1`.",
    ),
    "context-exceeds-model": (
        "A request is longer than the model accepts.",
        "requests of 65,536 tokens for Qwen3-30B-A3B",
        "Lower `workload.context`, or set `model.longest_context` if the server extends it.",
    ),
    "requests-unchecked": (
        "The capacity of the KV cache is unknown, so the requests may not fit.",
        "`workload.requests` for a model with linear attention",
        "Give a `cluster` and a model whose cache is known, or remove `workload.requests`.",
    ),
}


def find_warnings(
    view: View, plan: Placement, metrics: Mapping[str, Metric]
) -> Iterator[PlanWarning]:
    """Yield the warnings of a well-formed plan with these metrics."""
    yield from exceeded_memory(view, metrics)
    yield from cumulative_loads(view)
    yield from ineffective_objective(view)
    yield from uncapped_load(view, metrics)
    yield from unbalanced_steps(view, metrics)
    yield from overfitted_plan(view, metrics)
    yield from irregular_topology(view)
    yield from assumed_values(view, metrics)
    yield from partial_recording(view)
    if not is_placed_by_time(view):  # Otherwise the answer warns only if the plan loses time.
        yield from spread_groups(view, plan)
    yield from activated_replicas(view, plan)
