"""The decision of a training plan: its parallelism degrees, against an even split or one pool."""

import math
from collections.abc import Callable
from functools import cache, partial

from planner.models.base.artefacts import Plan
from planner.models.base.readable import counted
from planner.models.costs.layout import FSDP
from planner.models.heterogeneous_training.evaluate import evaluate
from planner.models.heterogeneous_training.input.fields import Training
from planner.models.heterogeneous_training.input.machines import needs_fp16
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.plan import AnyPlan, GraphPlan, GridPlan
from planner.models.heterogeneous_training.search_space.placements import used_nodes
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.simulation.pacing import border_nodes, pacing_links
from planner.models.heterogeneous_training.simulation.transports import SOCKET
from planner.solvers.contract import Run
from planner.solvers.headline import Baseline, Figures, Headline, Outcome, joined, throughput
from planner.solvers.heterogeneous_training.baselines.entries import single_cluster, uniform
from planner.solvers.heterogeneous_training.baselines.layouts import Uniform
from planner.solvers.heterogeneous_training.baselines.profiles import best_pool_plan
from planner.solvers.heterogeneous_training.methods import (
    WITH_FLASH_ATTENTION,
    WITHOUT_FLASH_ATTENTION,
)

_SMALL_JOB = 32, 2, 1_024
"""The most GPUs, clusters and samples per batch."""
LISTED_STAGES = 8
NO_BASELINE = "The plan is one of the usual layouts, so there is no separate baseline."

_ZERO_STAGES = ("none", "optimizer", "gradients", "parameters")
_SHARDINGS = {"optimizer": "ZeRO-1", "gradients": "FSDP, ZeRO-2", "parameters": "FSDP, ZeRO-3"}


def headline(instance: HeterogeneousTraining, plan: AnyPlan, outcome: Outcome) -> Headline:
    """Return the layout, with the baselines and with what limits it."""
    if isinstance(plan, GridPlan):
        regions = counted(len({name for stage in plan.regions for name in stage}), "region")
        degrees = f"PP {len(plan.regions)} and DP {len(plan.regions[0])}"
        return Headline(decision=f"Train with {degrees} across {regions}", plan_note="predicted")
    if isinstance(plan, GraphPlan):
        tensor = _degree([stage.tensor for stage in plan.stages])
        data = _degree([stage.data for stage in plan.stages])
        degrees = f"TP {tensor}, PP {len(plan.stages)} and DP {data}"
        return Headline(decision=f"Train with {degrees}", plan_note="predicted")

    iteration = Iteration(instance.view, plan, simulate=False)
    details = {
        "nodes": _spreading(iteration),
        "bottleneck": _slow_links(iteration, outcome.value),
        "network": _sockets(iteration),
    }
    baselines, is_too_large = _baselines(instance, plan, outcome)
    remarks = [_measurements(outcome), _old_gpus(instance, outcome)]
    if not (baselines or is_too_large):
        remarks.append(NO_BASELINE)
    return Headline(
        decision=_decision(instance, plan),
        baselines=baselines,
        is_too_large=is_too_large,
        failures={"memory-over-limit": "does not fit in memory"},
        remark=" ".join(filter(None, remarks)),
        plan_note="measured" if outcome.metrics.get("time_source") == "measured" else "",
        bound_note="at these degrees" if instance.search.is_pinned else "",
        details=[(label, text) for label, text in details.items() if text],
        exports=[instance.launch_format],
    )


def _decision(instance: HeterogeneousTraining, plan: PipelinePlan) -> str:
    available = sum(pool.gpus for pool in instance.clusters)
    if plan.gpus < available:
        gpus = f"{plan.gpus:,} of the {available:,} GPUs"
    elif available > 2:
        gpus = f"all {available:,} GPUs"
    else:
        gpus = counted(available, "GPU")

    if settings := trainer_settings(instance.view.training, plan):
        return f"Train on {gpus} with {settings}"
    if plan.gpus == 1:
        return f"Train on {gpus}"
    degrees = [each for each in _degrees(plan) if each not in ("TP 1", "PP 1", "DP 1")]
    return f"Train on {gpus} with {joined(degrees)}"


def figures(instance: HeterogeneousTraining, plan: AnyPlan, outcome: Outcome) -> Figures | None:
    """Return the throughput of a pipeline plan, in all and per GPU."""
    if not isinstance(plan, PipelinePlan):
        return None
    metrics = outcome.metrics
    short = ", ".join(_degrees(plan)).removeprefix("TP 1, ").removeprefix("PP 1, ")
    short = trainer_settings(instance.view.training, plan) or short
    tokens = metrics.get("tokens_per_second")
    return throughput(short, outcome, tokens, metrics["gpus"], "peak_memory")


def _measurements(outcome: Outcome) -> str:
    """Return how trial runs have changed the predicted time."""
    source, ratio = outcome.metrics.get("time_source"), outcome.metrics.get("time_ratio")
    if source == "measured":
        return f"The measured step takes {ratio:.2f} times as long as predicted."
    if source:
        return f"This plan has not been run; the measured runs scale its time by {ratio:.2f}."
    return ""


def trainer_settings(training: Training, plan: PipelinePlan) -> str | None:
    """Return a plan in the terms of Hugging Face's Trainer; `None` if that does not run it."""
    stage = plan.stages[0]
    if not training.uses_trainer or len(plan.stages) * stage.tensor * plan.context > 1:
        return None
    words = []
    if training.effective_framework == "deepspeed":
        words.append(f"DeepSpeed ZeRO-{_ZERO_STAGES.index(plan.effective_sharding)}")
    elif plan.data > 1:
        name = "FSDP2" if plan.effective_sharding in FSDP else "DDP"
        if plan.shard_group not in (None, plan.data):
            name += f" in groups of {plan.shard_group}"
        words.append(
            name + " (no reshard after forward)" * (plan.effective_sharding == "gradients")
        )
    words.append(f"batch {plan.micro_batch} per device")
    if (steps := math.ceil(training.global_batch / (plan.data * plan.micro_batch))) > 1:
        words.append(f"gradient accumulation {steps:,}")
    words.append("no " * (stage.recompute == "none") + "gradient checkpointing")
    return ", ".join(words)


def _old_gpus(instance: HeterogeneousTraining, outcome: Outcome) -> str:
    """Return why GPUs without FlashAttention stay idle, or why the job does not use it."""
    job = instance.view.training
    if not job.attention_by_gpu:
        return ""
    old = joined([f"{x.gpus:,} {x.gpu.name}" for x in instance.clusters if needs_fp16([x])])
    if not job.flash_attention:
        alone = outcome.baselines.get(WITH_FLASH_ATTENTION) or math.inf
        is_close = alone < (1 + (outcome.metrics.get("expected_error") or 0)) * outcome.value
        doubt = " Their gain is within the expected error, so consider leaving them out." * is_close
        return f"FlashAttention is off, because the {old} cannot run it.{doubt}"
    other = outcome.baselines.get(WITHOUT_FLASH_ATTENTION)
    cost = f", and without it a step takes {other:.3g} s, not {outcome.value:.3g}" if other else ""
    return f"The {old} stay idle: they cannot run FlashAttention{cost}."


def _spreading(iteration: Iteration) -> str:
    """Return over how many nodes the stages of each pool are spread, and why."""
    view = iteration.view
    nodes = used_nodes(view, iteration.places)
    pools = [f"{len(nodes[view.index[name]])} nodes of `{name}`" for name in iteration.plan.spread]
    if not pools:
        return ""
    senders = len(border_nodes(iteration))
    return f"Stages are spread over {joined(pools)}, so that {senders} nodes send between pools."


def _slow_links(iteration: Iteration, step_time: float) -> str:
    """Return which links between pools set the pace of the pipeline, if any do."""
    links = pacing_links(iteration, step_time)
    if not links:
        return ""

    share = f"{100 * max(link.seconds for link in links) / step_time:.0f} % of the step"
    # An interleaved pipeline crosses a link in both directions.
    pairs = dict.fromkeys(tuple(sorted((link.sender, link.receiver))) for link in links)
    if len(pairs) == 1:
        ((a, b),) = pairs
        cause = f"The link between `{a}` and `{b}` sets the pace: its sends take {share}."
    else:
        names = joined([f"`{a}`-`{b}`" for a, b in pairs])
        cause = f"The links {names} set the pace: the sends on each take {share}."
    return f"{cause} To see what faster links gain, solve again with them."


def _sockets(iteration: Iteration) -> str:
    """Return which transfers take sockets in a job that also has RDMA."""
    transports = iteration.transports
    kinds = {"activations": transports.sends, "gradients": transports.reductions}
    slow = joined([kind for kind, networks in kinds.items() if SOCKET in networks])
    if not (transports.is_mixed and slow) or any(transports.conflicts()):
        return ""
    return f"Between pools, {slow} travel over TCP."


def _degrees(plan: PipelinePlan) -> list[str]:
    words = [f"TP {_degree([stage.tensor for stage in plan.stages])}", f"PP {len(plan.stages)}"]
    optional = {"VPP": plan.interleave, "CP": plan.context, "EP": plan.expert}
    words += [f"{name} {degree}" for name, degree in optional.items() if degree > 1]
    sharding = _SHARDINGS.get(plan.effective_sharding) if plan.data * plan.context > 1 else None
    if sharding and plan.shard_group not in (None, plan.data * plan.context):
        sharding += f" over {plan.shard_group}"
    words.append(f"DP {plan.data}" + (f" ({sharding})" if sharding else ""))
    return words


def _degree(degrees: list[int]) -> str:
    return str(degrees[0]) if len(set(degrees)) == 1 else _by_stage(degrees)


def _by_stage(counts: list[int]) -> str:
    if len(counts) <= LISTED_STAGES:
        return "/".join(map(str, counts))
    return " to ".join(map(str, sorted({min(counts), max(counts)}))) + " per stage"


def _baselines(
    instance: HeterogeneousTraining, plan: PipelinePlan, outcome: Outcome
) -> tuple[list[Baseline], bool]:
    """Return what is done without a planner, and whether all of it takes too long to plan."""
    layers = [stage.layers for stage in plan.stages]
    used = {host.cluster for stage in plan.stages for host in stage.hosts}
    is_even = max(layers) - min(layers) <= 1
    baselines = []
    if capable_alone := outcome.baselines.get(WITH_FLASH_ATTENTION):
        baselines.append(Baseline(name="the newer GPUs alone", value=capable_alone))
    if is_even and len(used) == 1:
        return baselines, False
    has_layer_split = not instance.view.training.uses_trainer
    has_pools = len(used) > 1 and not instance.search.every_cluster
    # The pool comes first and wins a tie: the best even split often leaves the other pools idle.
    alone = cache(partial(_plan_on_one_pool, instance))
    if has_pools:
        best_pool = Baseline(
            name="the best pool alone",
            short="best pool",
            note=lambda: _pool_of(alone()),
            method="single_cluster",
            plan=alone,
        )
        baselines.append(best_pool)
    if has_layer_split and _is_quick_to_split_evenly(instance):
        name = "the best even layer split" + " at these degrees" * instance.search.is_pinned
        even = None
        if has_pools and instance.view.costs.prices_layouts:
            even = partial(_even_split_faster_than, instance, alone)
        baselines.append(Baseline(name=name, short="even split", method="uniform", plan=even))
    return baselines, has_layer_split and not baselines


def _pool_of(plan: Plan | None) -> str:
    """Return the name of the pool of a plan that uses only one."""
    if not isinstance(plan, PipelinePlan):
        return ""
    return f"the pool `{plan.stages[0].hosts[0].cluster}`"


def _even_split_faster_than(
    instance: HeterogeneousTraining, best_pool: Callable[[], Plan | None]
) -> Plan | None:
    """Return the best even split, unless the best pool, whose time prunes the search, beats it."""
    rival = best_pool()
    if not isinstance(rival, PipelinePlan):
        return uniform(instance, Run()).plan
    cutoff = evaluate(instance, rival).objective.value or math.inf
    return Uniform(instance, Run(), cutoff).solve().solution


def _plan_on_one_pool(instance: HeterogeneousTraining) -> Plan | None:
    if not instance.view.costs.prices_layouts:
        return best_pool_plan(instance)
    plan = single_cluster(instance, Run()).plan
    # Where it finds none, the method returns an arbitrary plan, whose violation says nothing.
    is_feasible = isinstance(plan, PipelinePlan) and not evaluate(instance, plan).violations
    return plan if is_feasible else None


def _is_quick_to_split_evenly(instance: HeterogeneousTraining) -> bool:
    """Return whether the baseline `uniform` is fast enough for a headline."""
    view = instance.view
    max_gpus, max_clusters, max_batch = _SMALL_JOB
    return (
        view.gpus <= max_gpus
        and len(view.alive) <= max_clusters
        and view.training.global_batch <= max_batch
    )
