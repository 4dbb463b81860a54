"""Equal-cost multi-path routing (ECMP), evaluated by Monte Carlo sampling of the hash.

Each flow is split into equal subflows (one by default), and each subflow is hashed independently
onto a shortest path. A sample, or draw, is one outcome of all hashes. It gives the time of the
busiest link, load over rate, in each step of the workload. `solve` answers in one of three ways:

1. Usually its plan is the first sample, and its statistics cover all samples.
2. If the instance lets a plan leave flows to ECMP (`routes: per_target_or_ecmp`), the plan fixes no
   path at all, and the objective is the mean over the samples.
3. On a graph that has no hosts, or whose demands are rates, nothing is random: every node splits
   traffic equally over its next hops on shortest paths.

The topology is a Clos fabric (`view.fabric`) or a graph (`view.network`); the other is `None`. A
tiered fabric is a fat-tree, or has several parallel networks (planes).
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

import numpy as np

from planner.models.base.errors import CapabilityError, refuse
from planner.models.base.evaluation import PlanWarning
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.traffic import PerFlow
from planner.models.flow_splitting.plan import MAX_QUEUE_PAIRS, ExplicitPlan
from planner.models.flow_splitting.plans.hashing import all_hashed, sample_count
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import ArcNetwork
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.baselines.ecmp_jobs import (
    Hashing,
    ecmp_job_times,
    last_job_spread,
)
from planner.solvers.flow_splitting.baselines.ecmp_sampling import Sampler, sample_plan
from planner.solvers.flow_splitting.baselines.equal_split import best_igp, ecmp_plan
from planner.solvers.flow_splitting.baselines.leaf_spine_hash import has_unequal_paths
from planner.solvers.flow_splitting.common.answer import (
    answer_for,
    cannot_list,
    completion_time,
    is_listable,
    simple_proofs,
    unreachable_answer,
)
from planner.solvers.flow_splitting.common.ecmp_times import hashed_answer, statistics

DRAWS = 2_000
"""Draws unless the option `draws` says otherwise."""
MAX_BATCH = 100
"""Most samples between two checks of the time limit."""
MAX_BATCH_WORK = 4_000_000
"""Numbers drawn at a time, which bounds the memory."""
MAX_SAMPLED_SUBFLOWS = 20_000_000
"""Subflows of all samples together, by default, on fat-trees, planes and graphs."""
MIN_DRAWS = 20
"""Draws that are made even if they exceed `MAX_SAMPLED_SUBFLOWS`."""

OSPF_NOTE = "Link costs are inverse to the rates, as in OSPF; hop counts give a higher utilisation."


def can_weight(instance: FlowSplitting) -> bool:
    """Return whether weighted ECMP applies: an Ethernet fabric with paths of unequal speed."""
    fabric = instance.view.fabric
    if fabric is None or fabric.port is not None or instance.is_infiniband:
        return False
    has_lost_core_link = fabric.core is not None and not fabric.core.all()
    return has_lost_core_link or has_unequal_paths(fabric)


def nccl_connections(instance: FlowSplitting) -> list[PerFlow]:
    """Return, by step, how many separately hashed connections NCCL has at least for each flow.

    A `PerFlow` is one count for all flows of a step, or an array with a count for each.
    """
    # On InfiniBand, all connections to one target take the same route.
    return [1 if instance.is_infiniband else step.connections for step in instance.view.steps]


def is_hashed(view: View) -> bool:
    """Return whether ECMP hashes single flows; otherwise they are aggregates that split evenly."""
    # The objective is a time on fabrics, and on graphs with hosts whose flows have sizes.
    return view.objective == "completion_time"


def refuses(instance: FlowSplitting) -> str | None:
    """Return why ECMP cannot be evaluated on an instance, or `None` if it can."""
    # Hashing lists the flows one by one, so their number is limited.
    if instance.view.network is None:
        return cannot_list(instance)
    if is_hashed(instance.view):
        return None if all(map(is_listable, instance.view.steps)) else "there are too many flows"
    if instance.view.splitting == "free":  # Flows may be split in any way, so also equally.
        return None
    return f"on graphs every node splits traffic, and splitting is `{instance.view.splitting}`"


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return the routing under ECMP, in one of the three forms that the module describes.

    The options are `draws` (samples), `queue_pairs` (RDMA queue pairs per NCCL connection),
    `subflows` (a further equal split), and `weighted` (faster paths get more of the hash).
    """
    if (unreachable := unreachable_answer(instance)) is not None:
        return unreachable

    view = instance.view
    draws = count_option(run, "draws", DRAWS)
    per_connection = count_option(run, "subflows", 1)  # The subflows of one connection.
    is_weighted = _weighted_option(instance, run)

    # Find the subflows per flow in each step. Without the option `queue_pairs`, a flow counts as
    # one connection, which the option `subflows` divides. With it, a flow has NCCL's number of
    # connections, each divided into `queue_pairs` times `subflows` subflows.
    subflows: list[PerFlow] = [per_connection] * len(view.steps)
    if "queue_pairs" in run.options:
        per_connection *= count_option(run, "queue_pairs", 1)
        subflows = [per_connection * connections for connections in nccl_connections(instance)]

    if (reason := refuses(instance)) is not None:
        raise CapabilityError(reason)

    unpinned_plan = as_plan(instance, run.options)
    if unpinned_plan is not None:
        answer = hashed_answer(instance, unpinned_plan)
    elif view.network is not None and not is_hashed(view):
        return _equal_split_answer(instance, view.network)
    else:
        samplers = [Sampler(view, step, is_weighted=is_weighted) for step in view.steps]
        steps = list(zip(samplers, subflows, strict=True))
        if instance.workload.jobs:
            answer = _replayed_answer(instance, steps, run)
        else:
            answer = _sampled_answer(instance, steps, draws, run)
    return replace(answer, warnings=(*answer.warnings, *_unused_limit(instance, per_connection)))


def _equal_split_answer(instance: FlowSplitting, network: ArcNetwork) -> Answer:
    """Return the equal split at every node, under the better of hop counts and OSPF's costs."""
    flows = instance.view.steps[0].flows
    routing = best_igp(network, flows)
    plan = ecmp_plan(network, flows, routing.cost)

    notes = (OSPF_NOTE,) if routing.is_ospf else ()
    proofs = simple_proofs(instance.view)
    return answer_for(instance, plan, proofs, objective=routing.utilisation, notes=notes)


def hashing_of(options: Mapping[str, Any]) -> Hashing:
    """Return the setting that the method's valid options stand for."""
    # The option `subflows` splits each queue pair further, which acts like more queue pairs.
    count = int(options.get("queue_pairs", 1) * options.get("subflows", 1))
    return Hashing(count, bool(options.get("weighted")), "queue_pairs" in options)


def _replayed_answer(
    instance: FlowSplitting, steps: Sequence[tuple[Sampler, PerFlow]], run: Run
) -> Answer:
    """Return one sample as the plan of concurrent jobs, with the statistics of their replays."""
    answer = replace(_sampled_answer(instance, steps, 1, run), statistics={})
    run.report("first sample", answer=answer)
    spread = last_job_spread(ecmp_job_times(instance, hashing_of(run.options)))
    return replace(answer, statistics={"completion_time": spread})


def _sampled_answer(
    instance: FlowSplitting, steps: Sequence[tuple[Sampler, PerFlow]], draws: int, run: Run
) -> Answer:
    """Return the first sample as the plan, with statistics over up to `draws` samples.

    `steps` has the sampler of each step, and the number of subflows of its flows.
    """
    view = instance.view
    rng = run.rng("ecmp")
    plan, first_link_times = sample_plan(instance, steps, rng)

    is_slow_to_sample = view.fabric is None or view.fabric.has_cores_or_planes
    if is_slow_to_sample and "draws" not in run.options:
        subflows_per_sample = len(plan.size)
        draws = min(draws, max(MIN_DRAWS, MAX_SAMPLED_SUBFLOWS // (1 + subflows_per_sample)))
    work_per_sample = sum(sampler.work(subflows) for sampler, subflows in steps)
    batch_size = int(np.clip(MAX_BATCH_WORK // work_per_sample, 1, MAX_BATCH))

    link_times = np.array([first_link_times])  # By [sample, step].
    while len(link_times) < draws and run.stopping() is None:
        batch = min(batch_size, draws - len(link_times))
        by_step = [sampler.times(subflows, batch, rng) for sampler, subflows in steps]
        link_times = np.concatenate([link_times, np.column_stack(by_step)])
        run.report(f"{len(link_times)} of {draws} samples")

    stopped_by = run.stopping() if len(link_times) < draws else None
    return answer_for(
        instance,
        plan,
        simple_proofs(view),
        objective=completion_time(view, first_link_times),
        statistics=statistics(instance, link_times, run.seed, with_startup=True),
        stopped_by=stopped_by,
        deterministic=stopped_by is None,
        warnings=_connection_warnings(instance, run),
    )


def as_plan(instance: FlowSplitting, options: Mapping[str, Any]) -> ExplicitPlan | None:
    """Return the plan that leaves every flow to ECMP, or `None` if ECMP must be sampled here.

    Such a plan states only a number of queue pairs. The evaluator takes its own samples of a
    uniform hash, so the plan cannot express the other options.
    """
    queue_pairs = count_option(Run(options=options), "queue_pairs", 1)

    # The instance must let a plan leave flows to ECMP (`may_hash`). The queue pairs must fit the
    # plan's format, and the user's budget of subflows per flow if there is one.
    max_queue_pairs = min(MAX_QUEUE_PAIRS, instance.limits.parts_per_flow or queue_pairs)
    if not instance.view.may_hash or queue_pairs > max_queue_pairs:
        return None
    if options.keys() & {"draws", "subflows"} or options.get("weighted"):
        return None

    # The count of samples is 0 if the plan is too large for the evaluator.
    plan = all_hashed(instance.view, queue_pairs)
    return plan if sample_count(instance.view, plan) else None


def _unused_limit(instance: FlowSplitting, per_connection: int) -> tuple[PlanWarning, ...]:
    """Return a warning if the user allows several subflows per flow, but ECMP uses just one."""
    if per_connection > 1 or instance.limits.parts_per_flow in (None, 1):
        return ()
    message = (
        "`limits.parts_per_flow` has no effect: this plan has one queue pair per connection. "
        "The method `ecmp_tuned` opens up to that many where they are faster."
    )
    return (PlanWarning(code="field-unused", field="limits.parts_per_flow", message=message),)


def _connection_warnings(instance: FlowSplitting, run: Run) -> tuple[PlanWarning, ...]:
    """Return a warning if each flow is hashed once, although NCCL opens several connections."""
    if run.options.keys() & {"queue_pairs", "subflows"}:
        return ()
    if all(np.max(connections) == 1 for connections in nccl_connections(instance)):
        return ()

    fix = "give the option `queue_pairs=1`"
    if instance.view.fabric is not None:
        fix = f"write `workload.routes: per_target_or_ecmp`, or {fix}"
    message = f"Each flow is hashed once, but NCCL opens several connections. To count them, {fix}."
    return (PlanWarning(code="ecmp-single-connection", field="workload.routes", message=message),)


def count_option(run: Run, name: str, default: int) -> int:
    """Return an option that must be a positive integer; raises `InputError` otherwise."""
    value = run.options.get(name, default)
    if isinstance(value, bool) or not isinstance(value, int) or value < 1:
        message = f"{value!r} is not a number of {name}"
        raise refuse("option-value", message, "Give an integer of at least 1.", f"options.{name}")
    return value


def _weighted_option(instance: FlowSplitting, run: Run) -> bool:
    """Return the option `weighted`; raises `InputError` where weights are not modelled."""
    value = run.options.get("weighted", False)
    if not isinstance(value, bool):
        message = f"{value!r} is not a truth value"
        raise refuse("option-value", message, "Give `true` or `false`.", "options.weighted")
    if value and not can_weight(instance):
        message = "weights need an Ethernet fabric without planes, and paths of different speeds"
        raise refuse("option-value", message, "Remove the option.", "options.weighted")
    return value
