"""The remarks of a training plan's headline, and its details on the network.

Each function returns its sentences, or an empty string if it has nothing to say. An `Outcome` holds
the plan's step time as `value`, its metrics, and the step times of the baselines that have already
been solved. An `Iteration` is the simulation of one step of a plan.

A *spread* stage takes its GPUs from several nodes in turn, in order to use more NICs. `plan.spread`
names the pools whose stages do so.
"""

import math

from planner.models.base.quantities import LINK_RATE
from planner.models.base.readable import readable
from planner.models.constraints.compilation import rules_of
from planner.models.descriptions.attention_kernels import WIDEST_HEAD
from planner.models.heterogeneous_training.costs.constraints.quantities import (
    QUANTITIES,
    TENSOR,
)
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.reporting.tcp import assumed_tcp_nics, tcp_traffic
from planner.models.heterogeneous_training.search_space.placements import used_nodes
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.simulation.pacing import border_nodes, pacing_links
from planner.solvers.headline import Outcome, joined
from planner.solvers.heterogeneous_training.methods import (
    WITH_FLASH_ATTENTION,
    WITHOUT_FLASH_ATTENTION,
)

WIDE_GAP = 1.1
"""Ratio of the step time to its bound from which the gap is explained."""
NO_BASELINE = "The plan is one of the usual layouts, so there is no separate baseline."


def no_baseline_remark(instance: HeterogeneousTraining, plan: PipelinePlan) -> str:
    """Return why the answer compares the plan with no baseline.

    If the plan uses only one of several pools, the remark says that the others gained nothing.
    """
    used_pools = plan.clusters
    has_idle_pool = any(pool.nodes and pool.name not in used_pools for pool in instance.clusters)
    if len(used_pools) > 1 or not has_idle_pool:
        return NO_BASELINE

    (name,) = used_pools
    return f"There is no gain over using `{name}` alone: no faster plan with other pools was found."


def weak_bound_remark(plan: PipelinePlan, outcome: Outcome) -> str:
    """Return why a plan with spread stages has a wide gap; only a relaxation bounds such plans."""
    has_wide_gap = outcome.bound is not None and outcome.value > WIDE_GAP * outcome.bound
    if not (plan.spread and has_wide_gap):
        return ""
    return "Only a weak bound is known for stages that are spread over nodes."


def measurement_remark(outcome: Outcome) -> str:
    """Return how trial runs have changed the predicted time, which they multiply by `ratio`."""
    # The source is "measured" if this plan ran on this instance, or "scaled" after other runs.
    source = outcome.metrics.get("time_source")
    ratio = outcome.metrics.get("time_ratio")
    if source == "measured":
        return f"The measured step takes {ratio:.2f} times as long as predicted."
    if source:
        return f"This step time is a prediction, which the measured runs scale by {ratio:.2f}."
    return ""


def slow_pool_remark(instance: HeterogeneousTraining) -> str:
    """Return which pools the measured runs may have blamed for a slow link."""
    pools = instance.view.corrections.unconfirmed_slow_pools()
    if not pools:
        return ""
    names = joined([f"`{name}`" for name in pools])
    return (
        f"These figures assume that the GPUs of {names} are slow, but they have not run alone, "
        "and a slow link looks the same."
    )


def flash_attention_remark(instance: HeterogeneousTraining, outcome: Outcome) -> str:
    """Return why GPUs without FlashAttention stay idle, or why the job does not use it.

    The flag `attention_by_gpu` is set if only the newer GPUs can run FlashAttention. The job is
    then solved twice: with it on those GPUs alone, and without it on all. The faster variant gives
    the plan and `job.flash_attention`. The other's step time, if known, is in `outcome.baselines`.
    """
    job = instance.view.training
    if not job.attention_by_gpu and not job.head_limit:
        return ""

    old_gpus = joined([f"{pool.gpus:,} {pool.gpu.name}" for pool in instance._old_clusters])
    heads = f" with heads wider than {WIDEST_HEAD}" if job.head_limit else ""

    if not job.flash_attention:
        remark = f"FlashAttention is off, because the {old_gpus} cannot run it{heads}."
        time_on_newer_gpus = outcome.baselines.get(WITH_FLASH_ATTENTION) or math.inf
        expected_error = outcome.metrics.get("expected_error") or 0  # A share of the step time.
        if time_on_newer_gpus < (1 + expected_error) * outcome.value:
            remark += " Their gain is within the expected error."
        return remark

    comparison = ""
    if time_without := outcome.baselines.get(WITHOUT_FLASH_ATTENTION):
        comparison = f", and without it a step takes {time_without:.3g} s, not {outcome.value:.3g}"
    return f"The {old_gpus} stay idle: they cannot run FlashAttention{heads}{comparison}."


def shared_tensor_detail(instance: HeterogeneousTraining, plan: PipelinePlan) -> str:
    """Return which rules on the TP degree of some stages or pools also limit the others."""
    if "tensor" in instance.search.per_stage:
        return ""

    # Such a rule excludes an allowed degree, and leaves out some stages or pools.
    names = [
        f"`{rule.name}`"
        for rule in rules_of(instance, QUANTITIES, plan)
        if rule.quantity.name == TENSOR
        and 1 <= rule.upper < instance.view.tensors[-1]
        and rule.matrix.nnz < rule.matrix.shape[1]
    ]
    if not names:
        return ""
    return (
        f"All stages share one TP degree, so a plan meets {joined(names)} only with a low degree "
        "everywhere, or without those GPUs. `search.per_stage: [tensor]` lets the degrees differ."
    )


def spreading_detail(iteration: Iteration) -> str:
    """Return over how many nodes the stages of each pool are spread, and why."""
    view = iteration.view

    # The nodes that the stages occupy, by the index of their pool.
    nodes = used_nodes(view, iteration.places)
    pools = [f"{len(nodes[view.index[name]])} nodes of `{name}`" for name in iteration.plan.spread]
    if not pools:
        return ""

    nodes_at_borders = len(border_nodes(iteration))  # These send or receive between pools.
    return (
        f"Stages are spread over {joined(pools)}, so that the traffic between pools uses the NICs "
        f"of {nodes_at_borders} nodes."
    )


def slow_link_detail(iteration: Iteration, step_time: float) -> str:
    """Return the load of the links between pools that are slower than the stages at their ends."""
    links = pacing_links(iteration, step_time)
    if not links:
        return ""

    # A link has the names of its two pools, and the `seconds` for which it sends in a step.
    share = f"{100 * max(link.seconds for link in links) / step_time:.0f} % of the step"
    # An interleaved pipeline crosses a link in both directions.
    pairs = dict.fromkeys(tuple(sorted((link.sender, link.receiver))) for link in links)
    if len(pairs) == 1:
        ((a, b),) = pairs
        return f"The link between `{a}` and `{b}` is in use for {share}."
    names = joined([f"`{a}`-`{b}`" for a, b in pairs])
    return f"The links {names} are each in use for {share}."


def socket_detail(instance: HeterogeneousTraining, iteration: Iteration) -> str:
    """Return which transfers between pools use TCP, and at which rate if that is assumed."""
    # With a conflict, NCCL cannot use the networks that the plan assumes, so nothing is claimed.
    traffic = list(tcp_traffic(iteration))
    if not traffic or any(iteration.transports.fabric_conflicts()):
        return ""

    sentence = f"Between pools, {joined(traffic)} use TCP"
    nics = assumed_tcp_nics(instance, iteration).values()
    if not nics:  # TCP is then worth a remark only in a job that also has RDMA.
        return f"{sentence}." if iteration.transports.is_mixed else ""

    rates = sorted({nic.bandwidth * nic.efficiency for nic in nics})
    assumed = joined([readable(rate, LINK_RATE) for rate in rates])
    return f"{sentence} at an assumed {assumed} per NIC."
