"""The headline of a training plan: the summary that a user reads first.

`headline` states the decision (GPUs and parallelism degrees), adds details on the network, and
names the baselines to compare with: an even layer split, and the best single pool (cluster).
`figures` gives the throughput. Both get an `Outcome`, which holds the plan's step time as `value`,
its metrics, and the step times of the baselines that have already been solved.

The helpers that return a sentence return an empty string if they have nothing to say.
"""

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
from planner.models.heterogeneous_training.search_space.placements import SCOPE, used_nodes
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

# The largest job for which a headline plans an even split; these are tuning values.
_EVEN_SPLIT_MAX_GPUS = 32
_EVEN_SPLIT_MAX_CLUSTERS = 2
_EVEN_SPLIT_MAX_BATCH = 1_024

LISTED_STAGES = 8
"""Up to this many stages, differing degrees are listed one by one; beyond it, as a range."""
WIDE_GAP = 1.1
"""Ratio of the step time to its bound from which the gap is explained; a tuning value."""
NO_BASELINE = "The plan is one of the usual layouts, so there is no separate baseline."

_ZERO_STAGES = ("none", "optimizer", "gradients", "parameters")
_SHARDINGS = {"optimizer": "ZeRO-1", "gradients": "FSDP, ZeRO-2", "parameters": "FSDP, ZeRO-3"}


def headline(instance: HeterogeneousTraining, plan: AnyPlan, outcome: Outcome) -> Headline:
    """Return the headline of a plan on scattered devices, of a layer graph, or on clusters."""
    if isinstance(plan, GridPlan):
        regions = counted(len({name for stage in plan.regions for name in stage}), "region")
        degrees = f"PP {len(plan.regions)} and DP {len(plan.regions[0])}"
        return Headline(decision=f"Train with {degrees} across {regions}", plan_note="predicted")

    if isinstance(plan, GraphPlan):
        tensor = _degree_text([stage.tensor for stage in plan.stages])
        data = _degree_text([stage.data for stage in plan.stages])
        degrees = f"TP {tensor}, PP {len(plan.stages)} and DP {data}"
        return Headline(decision=f"Train with {degrees}", plan_note="predicted")

    iteration = Iteration(instance.view, plan, simulate=False)
    details = {
        "nodes": _spreading_detail(iteration),
        "bottleneck": _slow_link_detail(iteration, outcome.value),
        "network": _socket_detail(iteration),
    }

    baselines, is_too_large = _baselines(instance, plan, outcome)
    remarks = [
        _weak_bound_remark(plan, outcome),
        _measurement_remark(outcome),
        _flash_attention_remark(instance, outcome),
    ]
    if not (baselines or is_too_large):
        remarks.append(_no_baseline_remark(instance, plan))

    return Headline(
        decision=_decision(instance, plan),
        baselines=baselines,
        is_too_large=is_too_large,
        failures={"memory-over-limit": "does not fit in memory"},
        remark=" ".join(filter(None, remarks)),
        plan_note="measured" if outcome.metrics.get("time_source") == "measured" else "",
        scope_note="if each stage takes adjacent GPUs" if outcome.bound_scope == SCOPE else "",
        bound_note="at these degrees" if instance.search.is_pinned else "",
        details=[(label, text) for label, text in details.items() if text],
        exports=[instance.launch_format],
    )


def _decision(instance: HeterogeneousTraining, plan: PipelinePlan) -> str:
    """Return the first sentence, such as "Train on all 16 GPUs with TP 2 and DP 8"."""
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
    degrees = [term for term in _degree_terms(plan) if term not in ("TP 1", "PP 1", "DP 1")]
    return f"Train on {gpus} with {joined(degrees)}"


def figures(instance: HeterogeneousTraining, plan: AnyPlan, outcome: Outcome) -> Figures | None:
    """Return the throughput of a pipeline plan, in all and per GPU."""
    if not isinstance(plan, PipelinePlan):
        return None

    degrees = ", ".join(_degree_terms(plan)).removeprefix("TP 1, ").removeprefix("PP 1, ")
    short_decision = trainer_settings(instance.view.training, plan) or degrees
    tokens = outcome.metrics.get("tokens_per_second")
    return throughput(short_decision, outcome, tokens, outcome.metrics["gpus"], "peak_memory")


def _no_baseline_remark(instance: HeterogeneousTraining, plan: PipelinePlan) -> str:
    """Return why the table has no baseline, and that pools which stay idle gained nothing."""
    used_pools = {host.cluster for stage in plan.stages for host in stage.hosts}
    has_idle_pool = any(pool.nodes and pool.name not in used_pools for pool in instance.clusters)
    if len(used_pools) > 1 or not has_idle_pool:
        return NO_BASELINE

    (name,) = used_pools
    return f"There is no gain over using `{name}` alone: no faster plan with other pools was found."


def _weak_bound_remark(plan: PipelinePlan, outcome: Outcome) -> str:
    """Return why a plan with spread stages has a wide gap; only a relaxation bounds such plans."""
    has_wide_gap = outcome.bound is not None and outcome.value > WIDE_GAP * outcome.bound
    if not (plan.spread and has_wide_gap):
        return ""
    return (
        "Only a weak bound is known for stages that are spread over nodes, so the best possible "
        "may be far out of reach."
    )


def _measurement_remark(outcome: Outcome) -> str:
    """Return how trial runs have changed the predicted time."""
    source = outcome.metrics.get("time_source")
    ratio = outcome.metrics.get("time_ratio")
    if source == "measured":
        return f"The measured step takes {ratio:.2f} times as long as predicted."
    if source:
        return f"This plan has not been run; the measured runs scale its time by {ratio:.2f}."
    return ""


def trainer_settings(training: Training, plan: PipelinePlan) -> str | None:
    """Return a plan in the terms of Hugging Face's Trainer; `None` if that does not run it."""
    stage = plan.stages[0]
    is_data_parallel_only = len(plan.stages) * stage.tensor * plan.context <= 1
    if not training.uses_trainer or not is_data_parallel_only:
        return None

    settings = []
    if training.effective_framework == "deepspeed":
        settings.append(f"DeepSpeed ZeRO-{_ZERO_STAGES.index(plan.effective_sharding)}")
    elif plan.data > 1:
        strategy = "FSDP2" if plan.effective_sharding in FSDP else "DDP"
        if plan.shard_group not in (None, plan.data):
            strategy += f" in groups of {plan.shard_group}"
        if plan.effective_sharding == "gradients":
            strategy += " (no reshard after forward)"
        settings.append(strategy)

    settings.append(f"batch {plan.micro_batch} per device")
    accumulation_steps = math.ceil(training.global_batch / (plan.data * plan.micro_batch))
    if accumulation_steps > 1:
        settings.append(f"gradient accumulation {accumulation_steps:,}")

    if stage.recompute == "none":
        settings.append("no gradient checkpointing")
    else:
        settings.append("gradient checkpointing")
    return ", ".join(settings)


def _flash_attention_remark(instance: HeterogeneousTraining, outcome: Outcome) -> str:
    """Return why GPUs without FlashAttention stay idle, or why the job does not use it.

    With `attention_by_gpu`, only the newer GPUs can run it, and the job is solved twice: with it on
    those GPUs alone, and without it on all. The faster variant gives the plan, and the step time of
    the other, if known, is in `outcome.baselines`.
    """
    job = instance.view.training
    if not job.attention_by_gpu:
        return ""

    # The GPUs that need fp16 (V100, T4) are those that cannot run FlashAttention.
    old_pools = [pool for pool in instance.clusters if needs_fp16([pool])]
    old_gpus = joined([f"{pool.gpus:,} {pool.gpu.name}" for pool in old_pools])

    if not job.flash_attention:
        remark = f"FlashAttention is off, because the {old_gpus} cannot run it."
        time_on_newer_gpus = outcome.baselines.get(WITH_FLASH_ATTENTION) or math.inf
        expected_error = outcome.metrics.get("expected_error") or 0
        if time_on_newer_gpus < (1 + expected_error) * outcome.value:
            remark += " Their gain is within the expected error, so consider leaving them out."
        return remark

    comparison = ""
    if time_without := outcome.baselines.get(WITHOUT_FLASH_ATTENTION):
        comparison = f", and without it a step takes {time_without:.3g} s, not {outcome.value:.3g}"
    return f"The {old_gpus} stay idle: they cannot run FlashAttention{comparison}."


def _spreading_detail(iteration: Iteration) -> str:
    """Return over how many nodes the stages of each pool are spread, and why."""
    view = iteration.view
    nodes = used_nodes(view, iteration.places)
    pools = [f"{len(nodes[view.index[name]])} nodes of `{name}`" for name in iteration.plan.spread]
    if not pools:
        return ""

    senders = len(border_nodes(iteration))
    return (
        f"Stages are spread over {joined(pools)}, so that the traffic between pools uses the NICs "
        f"of {senders} nodes."
    )


def _slow_link_detail(iteration: Iteration, step_time: float) -> str:
    """Return which links between pools set the pace of the pipeline, if any do."""
    links = pacing_links(iteration, step_time)
    if not links:
        return ""

    share = f"{100 * max(link.seconds for link in links) / step_time:.0f} % of the step"
    # An interleaved pipeline crosses a link in both directions.
    pairs = dict.fromkeys(tuple(sorted((link.sender, link.receiver))) for link in links)
    if len(pairs) == 1:
        ((a, b),) = pairs
        cause = f"The link between `{a}` and `{b}` slows the pipeline: its sends take {share}."
    else:
        names = joined([f"`{a}`-`{b}`" for a, b in pairs])
        cause = f"The links {names} slow the pipeline: the sends on each take {share}."
    return f"{cause} To see what faster links gain, solve again with them."


def _socket_detail(iteration: Iteration) -> str:
    """Return which transfers use TCP sockets in a job that also has RDMA."""
    transports = iteration.transports
    networks_by_traffic = {"activations": transports.sends, "gradients": transports.reductions}
    over_tcp = [traffic for traffic, networks in networks_by_traffic.items() if SOCKET in networks]

    # `is_mixed` says that the pools are joined by several NCCL networks. With a conflict, NCCL
    # cannot be configured to use the networks that the plan assumes, so nothing is claimed.
    if not transports.is_mixed or not over_tcp or any(transports.conflicts()):
        return ""
    return f"Between pools, {joined(over_tcp)} travel over TCP."


def _degree_terms(plan: PipelinePlan) -> list[str]:
    """Return the degrees as terms, such as ["TP 2", "PP 4", "DP 8 (ZeRO-1)"]."""
    tensor = _degree_text([stage.tensor for stage in plan.stages])
    terms = [f"TP {tensor}", f"PP {len(plan.stages)}"]
    optional = {"VPP": plan.interleave, "CP": plan.context, "EP": plan.expert}
    terms += [f"{name} {degree}" for name, degree in optional.items() if degree > 1]

    data_term = f"DP {plan.data}"
    replicas = plan.data * plan.context
    if replicas > 1 and plan.effective_sharding in _SHARDINGS:
        sharding = _SHARDINGS[plan.effective_sharding]
        if plan.shard_group not in (None, replicas):
            sharding += f" over {plan.shard_group}"
        data_term += f" ({sharding})"
    return [*terms, data_term]


def _degree_text(degree_by_stage: list[int]) -> str:
    """Return a degree that may differ between stages, as "4", "4/2/2" or "2 to 4 per stage"."""
    if len(set(degree_by_stage)) == 1:
        return str(degree_by_stage[0])
    if len(degree_by_stage) <= LISTED_STAGES:
        return "/".join(map(str, degree_by_stage))
    return f"{min(degree_by_stage)} to {max(degree_by_stage)} per stage"


def _baselines(
    instance: HeterogeneousTraining, plan: PipelinePlan, outcome: Outcome
) -> tuple[list[Baseline], bool]:
    """Return the baselines to compare with, and whether there are none as the job is too large.

    A baseline's `plan` is a function, so that its search runs only if the comparison is shown.
    """
    baselines = []

    # A plan that gives up FlashAttention to use older GPUs is compared with the one that keeps it.
    if time_on_newer_gpus := outcome.baselines.get(WITH_FLASH_ATTENTION):
        baselines.append(Baseline(name="the newer GPUs alone", value=time_on_newer_gpus))

    layers = [stage.layers for stage in plan.stages]
    used_pools = {host.cluster for stage in plan.stages for host in stage.hosts}
    is_even = max(layers) - min(layers) <= 1
    if is_even and len(used_pools) == 1:  # The plan is itself an even split on one pool.
        return baselines, False

    # The best even split often uses a single pool too, and then has the same time as the best pool.
    # The pool is listed first, so that it is the one that the answer names in such a tie.
    compares_pools = len(used_pools) > 1 and not instance.search.every_cluster
    pool_plan = cache(partial(_plan_on_one_pool, instance))
    if compares_pools:
        best_pool = Baseline(
            name="the best pool alone",
            short="best pool",
            note=lambda: _pool_of(pool_plan()),
            method="single_cluster",
            plan=pool_plan,
        )
        baselines.append(best_pool)

    has_layer_split = not instance.view.training.uses_trainer  # The Trainer has no pipeline.
    if has_layer_split and _is_quick_to_split_evenly(instance):
        name = "the best even layer split"
        if instance.search.is_pinned:
            name += " at these degrees"

        # Without a `plan`, the method `uniform` runs in full. The search of cost model 2
        # (`prices_layouts`) takes a cutoff, so it skips the splits that the best pool beats.
        even_plan = None
        if compares_pools and instance.view.costs.prices_layouts:
            even_plan = partial(_even_split_faster_than, instance, pool_plan)
        baselines.append(Baseline(name=name, short="even split", method="uniform", plan=even_plan))

    # If an even split exists but there is no baseline, the split was left out for the job's size.
    is_too_large = has_layer_split and not baselines
    return baselines, is_too_large


def _pool_of(plan: Plan | None) -> str:
    """Return the name of the pool of a plan that uses only one."""
    if not isinstance(plan, PipelinePlan):
        return ""
    return f"the pool `{plan.stages[0].hosts[0].cluster}`"


def _even_split_faster_than(
    instance: HeterogeneousTraining, best_pool: Callable[[], Plan | None]
) -> Plan | None:
    """Return the best even split; `None` if it cannot beat the plan that `best_pool` returns."""
    rival = best_pool()
    if not isinstance(rival, PipelinePlan):
        return uniform(instance, Run()).plan

    cutoff = evaluate(instance, rival).objective.value or math.inf
    return Uniform(instance, Run(), cutoff).solve().solution


def _plan_on_one_pool(instance: HeterogeneousTraining) -> Plan | None:
    """Return the best feasible plan found inside any one pool, or `None`."""
    if not instance.view.costs.prices_layouts:  # Per-layer costs have a brief search of their own.
        return best_pool_plan(instance)

    # If the baseline finds no plan, it returns an arbitrary infeasible one.
    plan = single_cluster(instance, Run()).plan
    is_feasible = isinstance(plan, PipelinePlan) and not evaluate(instance, plan).violations
    return plan if is_feasible else None


def _is_quick_to_split_evenly(instance: HeterogeneousTraining) -> bool:
    """Return whether the baseline `uniform` is fast enough for a headline."""
    view = instance.view
    return (
        view.gpus <= _EVEN_SPLIT_MAX_GPUS
        and len(view.alive) <= _EVEN_SPLIT_MAX_CLUSTERS
        and view.training.global_batch <= _EVEN_SPLIT_MAX_BATCH
    )
