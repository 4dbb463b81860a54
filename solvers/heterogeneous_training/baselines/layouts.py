"""Baselines for a `model`: even partition, Holmes, a closed-form time model, and a single cluster.

Each replaces one part of the layout search by its own rule. The parallelism degrees are still
searched, so that every baseline is compared at its best configuration.
"""

import contextlib
import math
from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.errors import StoppedError
from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.search_space.families import Configurations
from planner.models.heterogeneous_training.search_space.pipeline import (
    BACKWARD,
    FORWARD,
    OVERHEAD,
    SYNC,
    Candidate,
    PlacedPipeline,
)
from planner.solvers.heterogeneous_training.search.layouts.best_first import (
    HEURISTIC_STAGES,
    INITIAL_STAGES,
)
from planner.solvers.heterogeneous_training.search.layouts.partitioning import best_partition
from planner.solvers.heterogeneous_training.search.layouts.search import LayoutSearch, StepBudget

_EFFORT = 2e6
_STAGES = (*INITIAL_STAGES, *HEURISTIC_STAGES)


def even_partition(layers: int, stages: int) -> list[int]:
    """Return equal shares; layers that are left over go to the first stages."""
    return [(layers + stages - 1 - index) // stages for index in range(stages)]


class Baseline(LayoutSearch):
    """A layout search that simulates its candidates without improving them."""

    def improve_and_submit(self, candidate: Candidate, margin: float = 0.0) -> None:
        """Submit a candidate unchanged, with its simulated time."""
        if candidate.time < self.objective:
            self.spend(candidate.pipeline.simulation_steps(1))
            self.record(self.simulate(candidate))

    def solve(self) -> "Baseline":
        """Run the search, and return it with its best plan."""
        with contextlib.suppress(StoppedError):
            self.run_stages(_STAGES, StepBudget(exploration=_EFFORT))
        return self


class Uniform(Baseline):
    """Megatron-LM's default: GPUs in the listed order, and equal layers per stage."""

    may_mix = True

    def candidates(self, degrees: Degrees, seconds: float) -> Iterator[Candidate]:
        """Yield the plan of the rule for each tensor degree and recomputation."""
        for tensor in degrees.tensors:
            for recompute in degrees.recomputes:
                variant = degrees._replace(tensors=(tensor,), recomputes=(recompute,))
                arranger = self.arranger(variant)
                may_mix = self.may_mix and self.view.may_mix
                listed = arranger.available_stages(tensor, self.view.alive, may_mix)
                places = arranger.places(tuple(listed[: variant.stages]))
                self.spend(500 + 25 * variant.stages)
                if places is None or len(places) < variant.stages:
                    continue
                pipeline = self.factory.build(variant, places)
                if pipeline and ((layers := self.layers(pipeline)) >= pipeline.min_layers).all():
                    yield best_partition(pipeline, layers[None])

    def layers(self, pipeline: PlacedPipeline) -> IntArray:
        """Return the layers of each stage."""
        return np.array(even_partition(self.view.layers, pipeline.stages))


class Holmes(Uniform):
    """Layers in proportion to each cluster's speed (Yang et al. 2024, arXiv 2312.03549).

    Speed includes gradient synchronisation. Shares are rounded down; the last cluster gets the
    rest.
    """

    may_mix = False

    def layers(self, pipeline: PlacedPipeline) -> IntArray:
        """Return the layers of each stage."""
        model = np.bincount(self.view.prices.kinds) @ pipeline.part_costs[0, 0, :, :OVERHEAD]
        speeds = 1 / (pipeline.batches * (model[:, FORWARD] + model[:, BACKWARD]) + model[:, SYNC])
        clusters = np.array([place.parts[0].cluster for place in pipeline.places])
        in_cluster = [clusters == index for index in np.unique(clusters)]
        cluster_speeds = [speeds[members].sum() for members in in_cluster]
        shares = [int(self.view.layers * speed / speeds.sum() + 1e-9) for speed in cluster_speeds]
        shares[-1] += self.view.layers - sum(shares)
        stage_counts = [members.sum() for members in in_cluster]
        return np.concatenate(list(map(even_partition, shares, stage_counts)))


class ClosedForm(Baseline):
    """Selects by the closed-form time of AMP, Alpa and Metis, and simulates only its choice."""

    exploration_margin = 0.1
    best_estimate = math.inf

    def explore(self, configs: Configurations, effort: float, *, may_overrun: bool = True) -> None:
        """Try the configurations with the fewest chunks: these planners do not interleave."""
        fewest = configs.interleave == self.view.interleaves[0]
        super().explore(configs.take(fewest), effort, may_overrun=may_overrun)

    def improve_and_submit(self, candidate: Candidate, margin: float = 0.0) -> None:
        """Keep a candidate if its closed-form time is the lowest, even if it simulates slower."""
        pipeline = candidate.pipeline
        costs = pipeline.stage_costs(candidate.layers[None])
        work = (costs.forward + costs.backward).sum(axis=0)
        transfers = (pipeline.busy + pipeline.delay).sum()
        estimate = work.sum() + 2 * transfers + (pipeline.batches - 1) * work.max()
        estimate += costs.closing.max()
        if estimate < self.best_estimate:
            seconds = float(pipeline.simulate(costs, self.tick)[0])
            self.best_estimate, self.solution = estimate, candidate.plan()
            self.objective = self.corrected(self.solution, seconds)
