"""Baseline planners for per-layer costs: even split, Holmes, one cluster, and the closed form.

Each rule is tried with every configuration of parallelism degrees, which its users would choose by
hand, and returns its best plan.
"""

import contextlib
import math
from collections.abc import Callable
from dataclasses import replace

import numpy as np

from planner.models.base.errors import StoppedError
from planner.models.heterogeneous_training.costs.network import Place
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
_POOL_STEPS = STEPS_PER_SECOND
"""Effort of the beam search on each cluster, in the comparison of a headline."""


def holmes(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the plan by the rule of Yang et al. 2024 (arXiv 2312.03549); no stage is mixed."""
    return _by_rule(instance, run, _split_by_speed, may_mix=False)


def uniform(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the plan with equal stages; layers that are left over go to the first ones."""
    return _by_rule(
        instance,
        run,
        lambda view, _, places: even_partition(view.layers, len(places)),
        may_mix=True,
    )


def _split_by_speed(view: View, config: Configuration, places: list[Place]) -> list[int]:
    """Divide the layers among clusters in proportion to their throughput, rounding down.

    The throughput includes gradient synchronisation. The last cluster takes the remainder.
    """
    speeds: dict[int, list[float]] = {}
    for place in places:
        index = place.parts[0].cluster
        costs = view.layer_costs(index, place.tensor, config.micro_batch, config.recomputes[0])
        seconds = (
            view.batches(config.data, config.micro_batch) * (costs.forward + costs.backward).sum()
        )
        for ring in view.network.rings(place):
            seconds += 2 * ring.per_byte * costs.parameters.sum() * view.training.gradient_bytes
        speeds.setdefault(index, []).append(1 / seconds)
    totals = np.array([sum(each) for each in speeds.values()])
    layers = np.floor(view.layers * totals / totals.sum() + 1e-9).astype(int).tolist()
    layers[-1] += view.layers - sum(layers)
    return [
        n
        for count, stage_speeds in zip(layers, speeds.values(), strict=True)
        for n in even_partition(count, len(stage_speeds))
    ]


def _plan_in_listed_order(
    view: View, config: Configuration, split: Split, may_mix: bool
) -> PipelinePlan | None:
    """Return the plan that takes GPUs as they are listed, if they suffice."""
    (tensor,), (recompute,) = config.tensors, config.recomputes
    least = tensor if may_mix else tensor * config.data
    order = [
        index
        for index in view.alive
        if view.clusters[index].gpus >= least
        and not view.cannot_run(index, tensor, config.micro_batch)
    ]
    rules, places = Placements(view, (tensor,), config.data, order), []
    options = rules.first(1)
    for _ in range(config.stages):
        state = next((x for x in options if may_mix or len(x.place.parts) == 1), None)
        if state is None or not order:
            return None
        places.append(state.place)
        options = rules.after(state)
    layers = split(view, config, places)
    if min(layers) < config.interleave:
        return None
    stages = tuple(
        Stage(hosts=view.hosts(place), layers=count, tensor=tensor, recompute=recompute)
        for place, count in zip(places, layers, strict=True)
    )
    return config.plan(stages)


def _may_win(search: ProfileSearch, plan: PipelinePlan) -> bool:
    """Return whether a plan fits and no stage alone takes too long, without simulating it."""
    costs = Iteration(search.view, plan, simulate=False)
    return all(
        stage.memory <= stage.memory_limit
        and costs.batches * stage.work + stage.sync < search.objective
        for stage in costs.stages
    )


def _by_rule(instance: HeterogeneousTraining, run: Run, split: Split, *, may_mix: bool) -> Answer:
    """Return the best plan over all configurations, with the layers divided by `split`."""
    search, fallback = ProfileSearch(instance, run), None
    with contextlib.suppress(StoppedError):
        search.list_configs()
        for bound, config in sorted(search.configs, key=lambda x: x[1].stages.bit_length()):
            if bound >= search.objective:
                continue
            for variant in (
                config._replace(tensors=(t,), recomputes=(r,))
                for t in config.tensors
                for r in config.recomputes
            ):
                search.tick()
                plan = _plan_in_listed_order(search.view, variant, split, may_mix)
                fallback = fallback or plan
                if plan is not None and _may_win(search, plan):
                    search.submit(plan, iteration_time(instance, plan))
    return baseline_answer(search, fallback)


def baseline_answer(
    search: ProfileSearch | LayoutSearch, fallback: PipelinePlan | None = None
) -> Answer:
    """Return the answer; a rule that has no plan within the limits shows one that breaks them."""
    answer, view = search.answer(), search.view
    if answer.plan or answer.infeasible or answer.stopped_by:
        return answer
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
        all_configs, view = search.configs, instance.view
        for index in sorted(view.alive, key=lambda index: -view.clusters[index].gpus):
            search.configs = [
                (bound, config)
                for bound, config in all_configs
                if config.tensors[0] * config.data * config.stages <= view.clusters[index].gpus
            ]
            search_configs(search, [(index,)], FIND_STEPS)
    return baseline_answer(search)


def best_pool_plan(instance: HeterogeneousTraining) -> PipelinePlan | None:
    """Return the best plan inside one cluster that a brief search of each finds.

    Unlike `single_cluster`, it starts from the pooled relaxation, which is quick at every size.
    """
    plan, seconds = None, math.inf
    pools = [on_clusters(instance, {index}) for index in instance.view.alive]
    bounds = [least_work_bound(pool.view) for pool in pools]
    for index in np.argsort(bounds, kind="stable"):
        if bounds[index] >= seconds:
            break
        search = ProfileSearch(pools[index], Run())
        search.solution, search.objective = plan, seconds  # Only a faster plan matters.
        search.run_stages(solve_pooled_relaxation, list_open_configs)
        search_configs(search, [None], _POOL_STEPS)
        plan, seconds = search.solution, search.objective
    return plan


class _ClosedFormSearch(ProfileSearch):
    """A search that ranks plans by the closed form, and simulates only those that it keeps."""

    best_estimate = math.inf

    @property
    def cutoff(self) -> float:
        return self.best_estimate

    def search_config(self, config: Configuration, cutoff: float, order: Order) -> None:
        # Stage graphs prune by true times; the closed form is seldom below half of them.
        super().search_config(config, 2 * cutoff, order)

    def search_graph(self, graph: StageGraph) -> None:
        trail, estimates = beam_search(graph, self.tick, is_closed_form=True)
        if len(estimates) and estimates[0] < self.best_estimate:
            time = float(graph.paths.times(graph.suffixes(trail[:, :, :1]), self.tick)[0])
            if math.isfinite(time):
                self.best_estimate = estimates[0]
                self.objective = time
                self.solution = graph.plan(trail, 0)


def closed_form(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the best plan found by the estimate sum a + 2 sum c + (m - 1) max a + max sync.

    Here a are the stage times, c the transfer times, and m is the number of micro-batches.
    """
    search = _ClosedFormSearch(instance, run)
    with contextlib.suppress(StoppedError):
        search.list_configs()
        # These planners do not interleave.
        fewest = min(instance.search.interleave)
        search.configs = [
            (bound, config) for bound, config in search.configs if config.interleave == fewest
        ]
        search_configs(search, affordable_orders(search.view), FIND_STEPS)
    return baseline_answer(search)
