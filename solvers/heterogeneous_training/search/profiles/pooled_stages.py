"""Beam search on the pooled relaxation, with greedy placement of its pipelines on real GPUs.

The relaxation merges similar clusters into pools, so its optimum bounds every placement. Each
family of parallelism degrees is searched with growing beam widths. The replicas of its best
pipelines are assigned to clusters first-fit, and the evaluator times the resulting plans.
"""

import contextlib
import copy
import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import product

from planner.models.base.errors import SpentError, StoppedError
from planner.models.heterogeneous_training.input.pipeline_plan import Host, PipelinePlan, Stage
from planner.models.heterogeneous_training.proofs.certificate import (
    PooledCertificate,
    WorkCertificate,
)
from planner.models.heterogeneous_training.proofs.check import work_bound
from planner.models.heterogeneous_training.proofs.effort import MAX_STEPS, Effort
from planner.models.heterogeneous_training.proofs.profiles.pooled.labelling import (
    PooledPipeline,
    bounds_factory,
    search_labels,
)
from planner.models.heterogeneous_training.proofs.profiles.pooled.pools import Pools, StageKind
from planner.models.heterogeneous_training.proofs.profiles.pooled.prefixes import PrefixBounds
from planner.models.heterogeneous_training.proofs.profiles.work_bound import family_groups, group_of
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.view import Configuration, View
from planner.solvers.heterogeneous_training.common.proof import CHECK_STEPS, TIE
from planner.solvers.heterogeneous_training.search.profiles.state import (
    ProfileSearch,
    evaluation_steps,
    iteration_time,
)

_FEW_CLUSTERS = 4
_FEW_GPUS = 64
_SHARED_DEADLINE, _SOLE_DEADLINE = 0.4, 0.65
"""Shares of a time limit, with and without a search of contiguous placements to follow."""
_WIDTHS = (200, 3_000, 30_000)
"""Labels per stage in each round over the families that are still open."""
_SAMPLED, _FIRST_WIDTH, _FIRST_CUTOFF = 12, 20, 2.5
"""The first round: its families, its beam width, and its cutoff as a multiple of their bound."""


@dataclass
class _FamilyProgress:
    """What is known of a family: a bound in seconds, and the steps that it takes to check."""

    prefixes: PrefixBounds
    bound: float
    table_steps: int
    label_steps: int = 0
    width: float = 0
    """The largest beam width so far; infinite if the search was exact."""


def _estimate(family: _FamilyProgress) -> float:
    """Return a guess of the best time: layers divide less evenly among more GPUs."""
    prefixes = family.prefixes
    imbalance = float(prefixes.supply.max()) / (3 * prefixes.pools.view.layers)
    return prefixes.root_bound * (1 + imbalance)


def _assign_replicas(
    pools: Pools,
    family: Configuration,
    kinds: list[StageKind],
    order: Sequence[int],
    is_striped: bool,
) -> list[Counter[int]] | None:
    """Return the replicas of each stage by cluster; `None` if the GPUs do not suffice.

    Stages use up the clusters in `order`, or if striped take about the same share of each.
    """
    view, replicas = pools.view, [Counter[int]() for _ in kinds]
    free = [cluster.gpus for cluster in view.clusters]
    # Stages with the least choice come first, and leave faster GPUs to the others.
    sequence = sorted(
        range(len(kinds)), key=lambda stage: (*kinds[stage].pool.rank, -kinds[stage].tensor)
    )
    for done, stage in enumerate(sequence):
        pool, tensor, _ = kinds[stage]
        members = [
            x
            for x in sorted(order, key=lambda x: -pools.tier[x])
            if x in pool.members and not view.cannot_run(x, tensor, family.micro_batch)
        ]
        stripe = sum(kinds[x].tensor for x in sequence[done:] if kinds[x].pool == pool)
        for gpus, cluster in product([stripe, tensor] if is_striped else [tensor], members):
            count = min(family.data - replicas[stage].total(), free[cluster] // gpus)
            if count == family.data or (count and view.may_mix):
                replicas[stage][cluster] += count
                free[cluster] -= count * tensor
        if replicas[stage].total() < family.data:
            return None
    return [Counter({x: counts[x] for x in order if counts[x]}) for counts in replicas]


def _number_gpus(
    view: View, family: Configuration, pipeline: PooledPipeline, replicas: list[Counter[int]]
) -> PipelinePlan:
    """Return the plan with the numbers of its GPUs."""
    kinds = [kind for kind, _ in pipeline.stages]
    # In the order of the pipeline, unless gaps before tensor groups then make a cluster overflow.
    for sequence in (
        range(len(kinds)),
        sorted(range(len(kinds)), key=lambda stage: -kinds[stage].tensor),
    ):
        used, hosts = [0] * len(view.clusters), [list[Host]() for _ in kinds]
        for stage in sequence:
            for cluster, count in replicas[stage].items():
                first = used[cluster] + -used[cluster] % kinds[stage].tensor
                used[cluster] = first + count * kinds[stage].tensor
                name = view.clusters[cluster].name
                hosts[stage].append(Host(cluster=name, replicas=count, first_gpu=first))
        if all(x <= cluster.gpus for x, cluster in zip(used, view.clusters, strict=True)):
            break
    stages = tuple(
        Stage(hosts=tuple(stage_hosts), layers=layers, tensor=kind.tensor, recompute=kind.recompute)
        for stage_hosts, (kind, layers) in zip(hosts, pipeline.stages, strict=True)
    )
    return family.plan(stages)


def _place_and_submit(
    search: ProfileSearch, prefixes: PrefixBounds, pipeline: PooledPipeline
) -> None:
    """Place a pooled pipeline on GPUs in a few ways, with clusters by region and size."""
    pools, family, view = prefixes.pools, prefixes.family, search.view
    by_region = sorted(pools.tier, key=lambda x: (pools.region[x], -view.clusters[x].gpus))
    kinds, plans = [kind for kind, _ in pipeline.stages], []
    for is_striped, order in product((False, True), (by_region, by_region[::-1])):
        if replicas := _assign_replicas(pools, family, kinds, order, is_striped):
            plans.append(_number_gpus(view, family, pipeline, replicas))
    for plan in dict.fromkeys(plans):
        prefixes.effort.spend(evaluation_steps(view, plan))
        if Iteration(view, plan).time < search.objective:
            search.submit(plan, iteration_time(search.instance, plan))


def _beam_round(
    search: ProfileSearch, opened: list[_FamilyProgress], width: int, limit: float = math.inf
) -> None:
    """Search every family with one beam width, for plans below the target and `limit` seconds."""
    for family in sorted(opened, key=_estimate):
        cutoff, effort = min(search.target, limit), family.prefixes.effort
        if family.width >= width or family.bound >= cutoff:
            continue
        before = effort.steps
        outcome = search_labels(copy.copy(family.prefixes), cutoff, width)
        family.label_steps = effort.steps - before
        is_settled = outcome.is_complete and cutoff == search.target
        family.width = math.inf if is_settled else width
        family.bound = max(family.bound, outcome.bound / (1 + TIE / 4))
        for pipeline in outcome.pipelines:
            if pipeline.seconds < search.target:
                _place_and_submit(search, family.prefixes, pipeline)


def suits_contiguous_search(view: View) -> bool:
    """Return whether the exact search over contiguous placements should follow the pooled one.

    Pools blur the differences between clusters and the details of 1F1B. The exact search does not,
    but it only finishes with few clusters, and under Sailor's formula with few GPUs.
    """
    return len(view.alive) <= _FEW_CLUSTERS and (not view.sailor_fits or view.gpus <= _FEW_GPUS)


def solve_pooled_relaxation(search: ProfileSearch) -> None:
    """Find plans and a bound for every placement, by beam searches of growing width."""
    view = search.view
    if not view.profiles or not (pools := Pools(view)).is_tractable:
        return
    search.set_deadline(_SHARED_DEADLINE if suits_contiguous_search(view) else _SOLE_DEADLINE)
    effort, make_prefixes = Effort(MAX_STEPS / 2, search.tick), bounds_factory(pools)
    pending, opened = list(family_groups(view)), list[_FamilyProgress]()

    def open_families(stride: int) -> None:
        for entry in pending[::stride]:
            before = effort.steps
            prefixes = make_prefixes(*entry, effort)
            opened.append(_FamilyProgress(prefixes, prefixes.root_bound, effort.steps - before))
            pending.remove(entry)

    def least_bound() -> float:
        return min([search.target, *(family.bound for family in opened)])

    with contextlib.suppress(StoppedError, SpentError):
        # A sample of families gives a plan at once, and with it a cutoff for the others.
        open_families(stride=max(1, len(pending) // _SAMPLED))
        least = min((family.bound for family in opened), default=0)
        _beam_round(search, opened, _FIRST_WIDTH, _FIRST_CUTOFF * least)
        open_families(stride=1)
        allowance = CHECK_STEPS / 2 if search.available_seconds is None else MAX_STEPS / 2
        effort.max_steps = min(effort.max_steps, effort.steps + allowance)
        for width in _WIDTHS:
            search.bound = least_bound()
            _beam_round(search, opened, width)

    search.pooled_bounds = {
        group_of(view, family.prefixes.family): family.bound for family in opened
    }
    search.bound = work_bound(search.instance) if pending else least_bound()
    value = search.bound if search.bound < math.inf else None
    steps = sum(family.table_steps for family in opened)
    steps += sum(
        family.label_steps for family in opened if family.prefixes.root_bound < search.bound
    )
    search.certificate = (
        WorkCertificate(value=value) if pending else PooledCertificate(value=value, steps=steps)
    )
