"""Pruning of parallelism configurations by two lower bounds on their iteration time.

A family is a set of configurations that differ only in their numbers of stages and chunks. Every
family gets the cheap *work bound*: total work over total GPU capacity. The configurations that
survive it get the *period bound* (see `period`), a feasibility test that is bisected on the time.
"""

import copy
import functools
import math
from collections.abc import Callable, Hashable, Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.costs.degrees import Degrees, block_gpus
from planner.models.heterogeneous_training.proofs.layouts.best_case import (
    NEVER,
    PURE,
    SHARING,
    BestCaseCosts,
    BestCaseModel,
    BoundaryTimes,
)
from planner.models.heterogeneous_training.proofs.layouts.period import (
    fits_memory,
    is_open,
)
from planner.models.heterogeneous_training.proofs.layouts.relaxation import Relaxation
from planner.models.heterogeneous_training.proofs.layouts.slots import (
    COARSE,
    FINE,
    ConfigurationCosts,
    build_relaxation,
)
from planner.models.heterogeneous_training.search_space.families import (
    Configurations,
    Families,
    Style,
    candidates,
    configurations_of,
    degrees_of,
    is_runnable,
    styles,
    variants,
)
from planner.models.heterogeneous_training.view import View

Tick = Callable[[], None]
_FAMILIES_AT_ONCE = 16_384
_KEPT_BYTES = 32 * 2**20
"""Of the costs behind the work bounds; the period bound recomputes the rest as it needs them."""
_ENTRIES_AT_ONCE = 25_000
"""Configurations times clusters times positions, so that the arrays stay small."""
_FIRST_GROWTH = 1.2
"""Factor on a bound in the first probe; it is squared after each."""
_FREE_PROBES = 32
"""Testing this many times at once costs little more than testing one."""
_ROUNDING = 1 - 1e-12


class FamilyTable:
    """The families that the framework can run, with lower bounds on their time and memory."""

    def __init__(self, view: View, tick: Tick) -> None:
        self.view, self.best_case = view, BestCaseModel(view)
        parts, bounds, shortfalls, works = [], [], [], []
        self._kept_costs: dict[Style, BestCaseCosts] = {}
        self._open: dict[float, Configurations] = {}
        self.shortlists: dict[float, tuple[Configurations, float]] = {}
        """By cutoff, the shortlist for runners-up and the bound of all that it leaves out."""
        self.partitions: dict[Hashable, tuple[float, IntArray, int]] = {}
        """By heuristic and placement, the score, layers and effort of a partition."""
        self.alone = dict.fromkeys(self.best_case.clusters, math.inf)
        """The work bound in seconds of the plans that stay inside each cluster."""
        self.closest: tuple[float, Degrees] | None = None
        """The result of `infeasibility.closest`, which the proof and the summary both need."""
        priced_bytes = 0
        for style, families in candidates(view):
            layouts = variants(view, style, families)
            families = families.take(np.any([is_runnable(view, x) for x in layouts], axis=0))
            for start in range(0, len(families.data), _FAMILIES_AT_ONCE):
                tick()
                parts.append(families.take(slice(start, start + _FAMILIES_AT_ONCE)))
                costs = self.best_case.costs(style, parts[-1])
                priced_bytes += sum(values.nbytes for values in costs)
                if priced_bytes <= _KEPT_BYTES and len(families.data) <= _FAMILIES_AT_ONCE:
                    self._kept_costs[style] = costs
                bound, shortfall, work = self._work_bounds(style, parts[-1], costs)
                bounds.append(bound)
                shortfalls.append(shortfall)
                works.append(work)
        none = Families(*np.zeros((len(Families._fields), 0), np.int64))
        self.families = Families._make(map(np.concatenate, zip(none, *parts, strict=True)))
        self.bounds = np.concatenate([[], *bounds]) * view.corrections.least_factor
        """The work bound of each family in seconds; infinite where no cluster can run it."""
        self.work = np.concatenate([[], *works])
        """Lower bound on the busy seconds of all stages together."""
        self.shortfall = np.concatenate([[], *shortfalls])
        """Lower bound on the bytes by which some GPU overflows; at most 0 if the model may fit."""

    @functools.cached_property
    def for_all_placements(self) -> "FamilyTable":
        """The table whose period bound also covers spread stages, if `search` allows these."""
        if not self.view.search.spread_stages:
            return self
        # The work bound has no transfers, so it holds as it is.
        table = copy.copy(self)
        table.best_case = BestCaseModel(self.view, covers_spread=True)
        table._open, table.shortlists = {}, {}
        return table

    def _work_bounds(
        self, style: Style, families: Families, costs: BestCaseCosts
    ) -> tuple[FloatArray, ...]:
        """Return `bounds`, `shortfall` and `work` for families of one style, and update `alone`.

        The bound is weak duality for assigning the model's parts to clusters. A GPU second has the
        dual value 1 / (its cluster's GPU seconds for the model). All parts, each where it is
        cheapest, cannot cost more than all connected GPUs supply during an iteration.
        """
        # A stage that shares its NICs is never cheaper than another mixed one.
        view, costs = self.view, BestCaseCosts._make(values[:SHARING] for values in costs)
        layouts = variants(view, style, families)
        batches = view.batches(families.data, families.micro_batch)
        max_stages = min(view.pipelines[-1], view.layers) if style.has_pipeline else 1
        stages = np.minimum(view.most_gpus // families.stage_gpus, max_stages)
        counts = np.append(np.bincount(view.prices.kinds), [1, 1])[:, None]  # Embedding, output.
        is_possible = costs.is_possible

        def model_minimum(values: FloatArray) -> FloatArray:
            """Return the sum over the model's parts of their minimum over all stages."""
            minimum = np.where(is_possible[:, :, :, None], values, NEVER).min(axis=(0, 1, 2))
            return np.asarray((counts * minimum).sum(axis=0))

        seconds = batches * costs.work + costs.closing
        gpu_seconds = seconds * np.array([x.stage_gpus for x in layouts])[:, None]
        model_gpu_seconds = np.where(is_possible, (counts * gpu_seconds).sum(axis=3), np.inf)
        dual = 1 / model_gpu_seconds.min(axis=(0, 2))
        pure = np.where(is_possible[PURE, :, :, None], gpu_seconds[PURE], np.inf).min(axis=1)
        for index, needed in zip(self.alone, (counts * pure).sum(axis=1).min(axis=1), strict=True):
            least = view.corrections.least_factor * needed / view.clusters[index].gpus
            self.alone[index] = min(self.alone[index], least)
        is_in_island = np.array([np.isin(self.best_case.clusters, list(x)) for x in view.islands])
        supply = (is_in_island * self.best_case.gpus @ dual).max(axis=0, initial=1 / NEVER)
        dual_bound = model_minimum(gpu_seconds * dual[:, None, None]) / supply
        work = model_minimum(seconds) * _ROUNDING
        bound = np.maximum(dual_bound * _ROUNDING, work / stages)
        max_free = np.where(is_possible, costs.free, -NEVER).max(axis=(0, 1, 2))
        shortfall = model_minimum(costs.resident + costs.activations) / stages - max_free
        return np.where(is_possible.any(axis=(0, 1, 2)), bound, np.inf), shortfall, work

    def below(self, seconds: float) -> IntArray:
        """Return the families that may have a plan below a time, the most promising first."""
        families = np.flatnonzero((self.bounds < seconds) & (self.shortfall <= 0))
        return families[np.argsort(self.bounds[families], kind="stable")]

    def configurations(self, families: IntArray) -> Configurations:
        """Return the configurations of some families, with bounds from their work alone."""
        configs = configurations_of(self.view, self.families, families, self.bounds[families])
        work_per_stage = self.work[configs.family] / configs.stages
        predicted = np.maximum(configs.bound / self.view.corrections.least_factor, work_per_stage)
        return configs._replace(bound=predicted * self._factors(configs))

    def _factors(self, configs: Configurations) -> FloatArray:
        """Return the least factor that the measurements put on the time of each configuration."""
        corrections = self.view.corrections
        if not corrections.timed:
            return np.full(len(configs.bound), corrections.least_factor)
        return np.array([corrections.factor_bound(degrees) for degrees in self.degrees(configs)])

    def degrees(self, configs: Configurations) -> Iterator[Degrees]:
        """Yield the degrees of each configuration."""
        return degrees_of(self.view, self.families, configs)

    def batches(self, configs: Configurations, positions: int = FINE) -> Iterator[Configurations]:
        """Yield the configurations in batches of a suitable size and order for `relaxation`."""
        size = _ENTRIES_AT_ONCE // (max(len(self.best_case.clusters), 1) * (positions + 2))
        configs = configs.take(np.argsort(configs.family, kind="stable"))  # and so by style
        for start in range(0, len(configs.family), size):
            yield configs.take(slice(start, start + size))

    def costs(self, which: IntArray) -> ConfigurationCosts:
        """Return the costs of some families, of any styles and with repetitions."""
        distinct, inverse = np.unique(which, return_inverse=True)
        numbers, all_styles = self.families.style[distinct], styles(self.view)
        costs, boundaries, blocks = [], [], []
        for number in dict.fromkeys(numbers.tolist()):  # Families are sorted by style.
            style, rows = all_styles[number], distinct[numbers == number]
            families = self.families.take(rows)
            if kept := self._kept_costs.get(style):
                in_style = rows - self.families.style.searchsorted(number)
                costs.append(BestCaseCosts._make(values.take(in_style, axis=-1) for values in kept))
            else:
                costs.append(self.best_case.costs(style, families))
            sent = costs[-1].sent.min(axis=(0, 1, 2))
            boundaries.append(self.best_case.boundary_times(families, sent, style.is_interleaved))
            blocks.append(block_gpus(variants(self.view, style, families)[0]))

        def concatenate(*arrays: FloatArray) -> FloatArray:
            return np.concatenate(arrays, axis=-1).take(inverse, axis=-1)

        return ConfigurationCosts(
            BestCaseCosts._make(map(concatenate, *costs)),
            BoundaryTimes._make(map(concatenate, *boundaries)),
            np.concatenate(blocks)[inverse],
        )

    def release_costs(self) -> None:
        """Free the kept costs, which reference cycles would hold until a full collection."""
        self._kept_costs.clear()

    def relaxation(self, configs: Configurations, positions: int = FINE) -> Relaxation:
        """Return the input of the period bound for a batch of configurations."""
        inputs = self.costs(configs.family)
        return build_relaxation(self.best_case, self.families, configs, inputs, positions)

    def prune(
        self,
        configs: Configurations,
        seconds: float,
        tick: Tick,
        precision: float = math.inf,
        positions: int = COARSE,
    ) -> Configurations:
        """Return the configurations for which the period bound allows a plan below `seconds`.

        With a finite relative `precision`, their bounds are also raised by bisection.
        """
        batches = []
        for batch in self.batches(configs.take(configs.bound < seconds), positions):
            tick()
            relaxation, factors = self.relaxation(batch, positions), self._factors(batch)
            if math.isinf(seconds):
                survives = fits_memory(relaxation)
            else:
                survives = is_open(relaxation, seconds / factors, tick)
            batches.append(batch.take(survives))
        survivors = Configurations.concatenate(batches)
        if math.isinf(precision):
            return survivors
        return self.bisect(survivors, seconds, tick, precision, positions)

    def bisect(
        self,
        configs: Configurations,
        seconds: float,
        tick: Tick,
        precision: float,
        positions: int = COARSE,
    ) -> Configurations:
        """Return configurations that are open at `seconds`, with their period bounds."""
        batches = []
        for batch in self.batches(configs, positions):
            relaxation = self.relaxation(batch, positions)
            factors = self._factors(batch)
            low = batch.bound / factors
            bounds = _bisect_bounds(relaxation, low, seconds / factors, precision, tick)
            batches.append(batch._replace(bound=factors * bounds))
        return Configurations.concatenate(batches)

    def open_configurations(self, seconds: float, tick: Tick = lambda: None) -> Configurations:
        """Return all configurations for which no bound rules out a plan below a time."""
        if seconds not in self._open:
            configs = self.prune(self.configurations(self.below(seconds)), seconds, tick)
            self._open[seconds] = self.prune(configs, seconds, tick, positions=FINE)
        return self._open[seconds]


def _bisect_bounds(
    relaxation: Relaxation, low: FloatArray, cutoff: FloatArray, precision: float, tick: Tick
) -> FloatArray:
    """Return period bounds between `low` and `cutoff`, by galloping and geometric multisection."""
    low, high = low.copy(), np.minimum(cutoff, NEVER)
    growth = _FIRST_GROWTH
    while len(index := np.flatnonzero(high > low * (1 + precision))):
        probes = max(_FREE_PROBES // len(index), 1)
        span = np.minimum(high[index] / low[index], growth**2)
        shares = np.arange(1, probes + 1)[:, None] / (probes + 1)
        times = low[index] * span**shares  # [probe, configuration]
        probed = relaxation.take(np.tile(index, probes))
        survives = is_open(probed, times.ravel(), tick, precision).reshape(times.shape)
        high[index] = np.where(survives, times, high[index]).min(axis=0)
        low[index] = np.where(times < high[index], times, low[index]).max(axis=0)
        growth = min(growth**2, NEVER)
    return low


def table_of(view: View, tick: Tick = lambda: None) -> FamilyTable:
    """Return the table of a view, built on first use."""
    if view.table is None:
        view.table = FamilyTable(view, tick)
    table: FamilyTable = view.table
    return table
