"""Baseline planners for per-layer costs: even split, Holmes, one cluster, and the closed form.

The even split and Holmes are rules: stages take the GPUs in the order in which the clusters are
listed, and a formula divides the layers. Users of a rule would choose the parallelism degrees by
hand, so it is tried with every *configuration* (degrees and number of stages), and its best plan is
returned. The other two baselines are the usual `ProfileSearch`, restricted to one cluster or
ranking plans by a closed-form iteration time.

A *place* is the set of GPUs of one stage. A *mixed* stage has replicas in several clusters.
"""

import contextlib
import math
from collections.abc import Callable
from dataclasses import replace
from itertools import product

import numpy as np

from planner.models.base.errors import StoppedError
from planner.models.heterogeneous_training.costs.places import Place
from planner.models.heterogeneous_training.input.pipeline_plan import Host, PipelinePlan, Stage
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.proofs.profiles.contiguous.stage_graph import StageGraph
from planner.models.heterogeneous_training.proofs.profiles.work_bound import least_work_bound
from planner.models.heterogeneous_training.search_space.placements import Placements
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.view import Configuration, View
from planner.solvers.contract import Answer, Run
from planner.solvers.heterogeneous_training.baselines.layouts import even_partition
from planner.solvers.heterogeneous_training.search.layouts.narrowing import on_clusters
from planner.solvers.heterogeneous_training.search.layouts.search import LayoutSearch
from planner.solvers.heterogeneous_training.search.profiles.beam_search import beam_search
from planner.solvers.heterogeneous_training.search.profiles.contiguous_stages import (
    FIND_STEPS,
    affordable_orders,
    list_open_configs,
    search_configs,
)
from planner.solvers.heterogeneous_training.search.profiles.pooled_stages import (
    solve_pooled_relaxation,
)
from planner.solvers.heterogeneous_training.search.profiles.state import (
    STEPS_PER_SECOND,
    Order,
    ProfileSearch,
    iteration_time,
)

Split = Callable[[View, Configuration, list[Place]], list[int]]
"""A rule that returns the layer count of each stage, given the places of the stages."""
_POOL_STEPS = STEPS_PER_SECOND
"""The effort that `best_pool_plan` spends on each cluster: about a second."""
_CLOSED_FORM_CUTOFF_FACTOR = 2
"""A plan's true time is seldom more than this many times its closed-form estimate."""


def holmes(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the plan by the rule of Yang et al. 2024 (arXiv 2312.03549); no stage is mixed."""
    return _by_rule(instance, run, _split_by_speed, may_mix=False)


def uniform(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the plan with equal stages; layers that are left over go to the first ones."""
    return _by_rule(instance, run, _split_evenly, may_mix=True)


def _split_evenly(view: View, config: Configuration, places: list[Place]) -> list[int]:
    return even_partition(view.layers, len(places))


def _split_by_speed(view: View, config: Configuration, places: list[Place]) -> list[int]:
    """Divide the layers among clusters in proportion to their throughput, rounding down.

    A stage's throughput is 1 / (the seconds of an iteration if it held all layers), including
    gradient synchronisation. The last cluster takes the remainder, and the stages of a cluster
    split its layers evenly.
    """
    batches = view.batches(config.data, config.micro_batch)
    speeds_by_cluster: dict[int, list[float]] = {}
    for place in places:
        cluster = place.parts[0].cluster
        costs = view.layer_costs(cluster, place.tensor, config.micro_batch, config.recomputes[0])
        seconds = batches * (costs.forward + costs.backward).sum()
        for ring in view.network.rings(place):  # An all-reduce is two passes round a ring.
            seconds += 2 * ring.per_byte * costs.parameters.sum() * view.training.gradient_bytes
        speeds_by_cluster.setdefault(cluster, []).append(1 / seconds)

    # The tolerance keeps an integer share from being rounded down by floating-point error.
    totals = np.array([sum(stage_speeds) for stage_speeds in speeds_by_cluster.values()])
    shares = np.floor(view.layers * totals / totals.sum() + 1e-9).astype(int).tolist()
    shares[-1] += view.layers - sum(shares)

    layers = []
    for share, stage_speeds in zip(shares, speeds_by_cluster.values(), strict=True):
        layers += even_partition(share, len(stage_speeds))
    return layers


def _places_in_listed_order(
    view: View, config: Configuration, tensor: int, may_mix: bool
) -> list[Place] | None:
    """Give each stage the next free GPUs, cluster after cluster; `None` if they run out."""
    min_gpus = tensor if may_mix else tensor * config.data
    usable_clusters = [
        index
        for index in view.alive
        if view.clusters[index].gpus >= min_gpus
        and not view.cannot_run(index, tensor, config.micro_batch)
    ]
    if not usable_clusters:
        return None

    # `Placements` offers the possible places of one stage after another. It may also offer to
    # spread every stage over the same clusters, which a rule never does; `stages=1` prevents that.
    placements = Placements(view, (tensor,), config.data, usable_clusters)
    offers = placements.first(stages=1)

    places = []
    for _ in range(config.stages):
        allowed = (offer for offer in offers if may_mix or len(offer.place.parts) == 1)
        taken = next(allowed, None)
        if taken is None:
            return None
        places.append(taken.place)
        offers = placements.after(taken)
    return places


def _plan_in_listed_order(
    view: View, config: Configuration, split: Split, may_mix: bool
) -> PipelinePlan | None:
    """Return the plan that takes GPUs as they are listed; `None` if GPUs or layers run out.

    The configuration must have a single TP degree and a single kind of recomputation.
    """
    (tensor,) = config.tensors
    (recompute,) = config.recomputes
    places = _places_in_listed_order(view, config, tensor, may_mix)
    if places is None:
        return None

    layers = split(view, config, places)
    if min(layers) < config.interleave:  # Every chunk of a stage needs a layer.
        return None

    stages = tuple(
        Stage(hosts=view.hosts(place), layers=count, tensor=tensor, recompute=recompute)
        for place, count in zip(places, layers, strict=True)
    )
    return config.plan(stages)


def _may_win(search: ProfileSearch, plan: PipelinePlan) -> bool:
    """Return whether a plan fits into memory, and no stage alone outlasts the best plan's time."""
    costs = Iteration(search.view, plan, simulate=False)
    return all(
        stage.memory <= stage.memory_limit
        and costs.batches * stage.work + stage.sync < search.objective
        for stage in costs.stages
    )


def _by_rule(instance: HeterogeneousTraining, run: Run, split: Split, *, may_mix: bool) -> Answer:
    """Return the best plan over all configurations, with the layers divided by `split`."""

    def pipeline_length_class(entry: tuple[float, Configuration]) -> int:
        """Order short pipelines first, in groups of 1, 2-3, 4-7, ... stages."""
        _, config = entry
        return config.stages.bit_length()

    search = ProfileSearch(instance, run)
    first_plan: PipelinePlan | None = None  # Returned if no plan of the rule is feasible.
    with contextlib.suppress(StoppedError):
        search.list_configs()
        for lower_bound, config in sorted(search.configs, key=pipeline_length_class):
            if lower_bound >= search.objective:
                continue

            for tensor, recompute in product(config.tensors, config.recomputes):
                search.tick()
                variant = config._replace(tensors=(tensor,), recomputes=(recompute,))
                plan = _plan_in_listed_order(search.view, variant, split, may_mix)
                first_plan = first_plan or plan
                if plan is not None and _may_win(search, plan):
                    search.submit(plan, iteration_time(instance, plan))

    return baseline_answer(search, first_plan)


def baseline_answer(
    search: ProfileSearch | LayoutSearch, fallback: PipelinePlan | None = None
) -> Answer:
    """Return the answer of a baseline's search.

    If the search ran to its end with neither a plan nor a proof of infeasibility, the answer gets
    an infeasible plan, whose violations can be reported: `fallback`, or else a single stage on the
    largest cluster.
    """
    answer = search.answer()
    if answer.plan or answer.infeasible or answer.stopped_by:
        return answer

    view = search.view
    largest = max(view.clusters, key=lambda cluster: cluster.gpus)
    only_stage = Stage(
        hosts=(Host(cluster=largest.name),), layers=view.layers, tensor=view.tensors[-1]
    )
    plan = fallback or PipelinePlan(
        micro_batch=view.micro_batches[0], sharded_optimizer=view.shardings[0], stages=(only_stage,)
    )
    return replace(
        answer, plan=plan, notes=("This baseline finds no plan that meets the constraints.",)
    )


def single_cluster(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the best plan found that stays inside one cluster."""
    search = ProfileSearch(instance, run)
    with contextlib.suppress(StoppedError):
        search.list_configs()
        all_configs = search.configs
        view = instance.view

        for index in sorted(view.alive, key=lambda index: -view.clusters[index].gpus):
            # Only the configurations for which this cluster has enough GPUs.
            search.configs = [
                (bound, config)
                for bound, config in all_configs
                if config.tensors[0] * config.data * config.stages <= view.clusters[index].gpus
            ]
            search_configs(search, orders=[(index,)], effort=FIND_STEPS)
    return baseline_answer(search)


def best_pool_plan(instance: HeterogeneousTraining) -> PipelinePlan | None:
    """Return the best plan inside one cluster (pool) that a brief search finds, or `None`.

    Unlike `single_cluster`, it first takes a plan from a relaxation that is quick at every size,
    and then tries to improve on it. The clusters are searched in the order of their lower bounds.
    """
    restricted = [on_clusters(instance, {index}) for index in instance.view.alive]
    bounds = [least_work_bound(alone.view) for alone in restricted]

    best_plan: PipelinePlan | None = None
    best_time = math.inf
    for index in np.argsort(bounds, kind="stable"):
        if bounds[index] >= best_time:
            break

        search = ProfileSearch(restricted[index], Run())
        search.solution, search.objective = best_plan, best_time  # Only a faster plan matters.
        search.run_stages(solve_pooled_relaxation, list_open_configs)
        any_cluster_order = None
        search_configs(search, orders=[any_cluster_order], effort=_POOL_STEPS)
        best_plan, best_time = search.solution, search.objective
    return best_plan


class _ClosedFormSearch(ProfileSearch):
    """A search that ranks plans by the closed form, and simulates only those that it keeps.

    It builds a stage graph for each configuration, whose paths are the plans that may beat a
    cutoff, and looks for the best path by beam search.
    """

    best_estimate = math.inf
    """The closed-form time of the best plan, whose true time is `objective`."""

    @property
    def cutoff(self) -> float:
        return self.best_estimate

    def search_config(self, config: Configuration, cutoff: float, order: Order) -> None:
        # `cutoff` is an estimate, but a stage graph prunes by true times, which may be longer.
        super().search_config(config, _CLOSED_FORM_CUTOFF_FACTOR * cutoff, order)

    def search_graph(self, graph: StageGraph) -> None:
        """Keep the graph's best plan by the closed form, if its estimate is the lowest so far."""
        # The last axis of `plans` runs over the plans that were found, the best first.
        plans, estimates = beam_search(graph, self.tick, is_closed_form=True)
        is_improvement = len(estimates) > 0 and estimates[0] < self.best_estimate
        if not is_improvement:
            return

        costs_of_best = graph.suffixes(plans[:, :, :1])  # Those of its stages and transfers.
        true_time = float(graph.paths.times(costs_of_best, self.tick)[0])
        if math.isfinite(true_time):
            self.best_estimate = estimates[0]
            self.objective = true_time
            self.solution = graph.plan(plans, 0)


def closed_form(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the best plan found by the estimate sum a + 2 sum c + (m - 1) max a + max sync.

    Here a are the stage times, c the transfer times, and m is the number of micro-batches.
    """
    search = _ClosedFormSearch(instance, run)
    with contextlib.suppress(StoppedError):
        search.list_configs()

        # The planners that use this formula (AMP, Alpa and Metis) do not interleave.
        min_chunks = min(instance.search.interleave)
        search.configs = [
            (bound, config) for bound, config in search.configs if config.interleave == min_chunks
        ]
        search_configs(search, affordable_orders(search.view), FIND_STEPS)
    return baseline_answer(search)
