"""Pruning of parallelism configurations by two lower bounds on their iteration time.

The families of one *style* share their categorical choices, such as sharding, and are evaluated
together. `Families` and `Configurations` are tables with an array per column.

1. `FamilyTable` gives every family the cheap *work bound*: total work over total GPU capacity.
2. `below` selects the families whose work bound beats a cutoff, and `configurations` expands them.
3. `prune` applies the *period bound*, which tests whether the stages could hold all
   layers within the cutoff. `bisect` turns this test into a bound on the time.

A configuration that survives both bounds is *open*; `open_configurations` runs all three steps.
Trial runs correct each predicted time by a *factor*, which is at least `corrections.least_factor`.
"""

import copy
import functools
import math
from collections.abc import Callable, Hashable, Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.costs.degrees import Degrees, block_gpus
from planner.models.heterogeneous_training.proofs.layouts.best_case.sends import BoundaryTimes
from planner.models.heterogeneous_training.proofs.layouts.best_case.stage_costs import (
    BestCaseCosts,
    BestCaseModel,
)
from planner.models.heterogeneous_training.proofs.layouts.period.bisection import bisect_bounds
from planner.models.heterogeneous_training.proofs.layouts.period.sweep import fits_memory, is_open
from planner.models.heterogeneous_training.proofs.layouts.relaxation import Relaxation
from planner.models.heterogeneous_training.proofs.layouts.slots.construction import build_relaxation
from planner.models.heterogeneous_training.proofs.layouts.slots.cost_arrays import (
    ConfigurationCosts,
)
from planner.models.heterogeneous_training.proofs.layouts.slots.positions import COARSE, FINE
from planner.models.heterogeneous_training.proofs.layouts.work_bound import (
    STAGE_CHOICES,
    work_bounds,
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
"""A callback that is called at regular intervals, and may raise to stop the computation."""

# These affect only speed and memory.
_FAMILIES_AT_ONCE = 16_384
_MAX_CACHED_BYTES = 32 * 2**20
"""The costs behind the work bounds are cached up to this size; the others are recomputed."""
_ENTRIES_AT_ONCE = 25_000
"""Configurations times clusters times positions in a batch, so that the arrays stay small."""


class FamilyTable:
    """The families that the framework can run, with lower bounds on their time and memory.

    Attributes
    ----------
    families
        The degrees of each family, sorted by style. A family is referred to by its row.
    bounds
        The work bound of each family in seconds; infinite where no cluster can run it.
    work
        For each family, a lower bound on the busy seconds of all stages together.
    shortfall
        For each family, a lower bound on the bytes by which some GPU overflows; at most 0 if the
        model may fit.
    single_cluster_bounds
        For each cluster, the work bound of the plans that use no other cluster.
    """

    def __init__(self, view: View, tick: Tick) -> None:
        self.view = view
        self.best_case = BestCaseModel(view)
        """Computes costs of stages that no placement on GPUs can beat."""
        self.single_cluster_bounds = dict.fromkeys(self.best_case.clusters, math.inf)

        # Caches for other modules, which this class does not read.
        self.closest: tuple[float, Degrees] | None = None
        """The smallest shortfall of memory, and the configuration that has it."""
        self.shortlists: dict[float, tuple[Configurations, float]] = {}
        """By cutoff: the configurations that may hold runners-up, and a bound on all others."""
        self.partitions: dict[Hashable, tuple[float, IntArray, int]] = {}
        """By heuristic and placement: the score, the layers and the effort of a partition."""

        self._cached_costs: dict[Style, BestCaseCosts] = {}
        self._open_by_cutoff: dict[float, Configurations] = {}

        batches, bounds, shortfalls, works = [], [], [], []
        for style, batch, costs in self._priced_batches(tick):
            by_work = work_bounds(self.best_case, style, batch, costs)
            self._lower_single_cluster_bounds(by_work.model_gpu_seconds)
            batches.append(batch)
            bounds.append(by_work.seconds)
            shortfalls.append(by_work.shortfall)
            works.append(by_work.work)

        # The empty first entries allow for an instance without any family.
        empty = Families(*np.zeros((len(Families._fields), 0), np.int64))
        self.families = Families._make(map(np.concatenate, zip(empty, *batches, strict=True)))
        self.work = np.concatenate([[], *works])
        self.shortfall = np.concatenate([[], *shortfalls])

        # With the smallest factor, the bounds hold for every configuration.
        self.bounds = np.concatenate([[], *bounds]) * view.corrections.least_factor

    def _priced_batches(self, tick: Tick) -> Iterator[tuple[Style, Families, BestCaseCosts]]:
        """Yield the runnable families with their costs, and cache those of the small styles."""
        view = self.view
        cost_bytes = 0
        for style, families in candidates(view):
            # A variant is a TP degree and recomputation that a single stage may choose. Keep the
            # families that can run in some variant. The masks are [variant, family].
            runnable_by_variant = [is_runnable(view, x) for x in variants(view, style, families)]
            families = families.take(np.any(runnable_by_variant, axis=0))
            family_count = len(families.data)  # Any column has one entry per family.

            for start in range(0, family_count, _FAMILIES_AT_ONCE):
                tick()
                batch = families.take(slice(start, start + _FAMILIES_AT_ONCE))
                costs = self.best_case.costs(style, batch)

                cost_bytes += sum(values.nbytes for values in costs)
                if family_count <= _FAMILIES_AT_ONCE and cost_bytes <= _MAX_CACHED_BYTES:
                    self._cached_costs[style] = costs
                yield style, batch, costs

    @functools.cached_property
    def for_all_placements(self) -> "FamilyTable":
        """The table whose period bound also covers stages that are spread over nodes.

        Such a stage takes its GPUs from several nodes in turn, in order to use more NICs.
        """
        if not self.view.search.spread_stages:  # No plan may have such stages.
            return self

        # Spreading can only speed up transfers, which the work bound ignores.
        table = copy.copy(self)
        table.best_case = BestCaseModel(self.view, covers_spread=True)
        table._open_by_cutoff = {}
        table.shortlists = {}
        return table

    def _lower_single_cluster_bounds(self, gpu_seconds: FloatArray) -> None:
        """Update `single_cluster_bounds` from the GPU seconds that each cluster needs alone."""
        view = self.view
        bounds = self.single_cluster_bounds
        for cluster, model_gpu_seconds in zip(self.best_case.clusters, gpu_seconds, strict=True):
            bound = view.corrections.least_factor * model_gpu_seconds / view.clusters[cluster].gpus
            bounds[cluster] = min(bounds[cluster], bound)

    def below(self, seconds: float) -> IntArray:
        """Return the families that may fit and beat `seconds`, the lowest work bound first."""
        families = np.flatnonzero((self.bounds < seconds) & (self.shortfall <= 0))
        order: IntArray = np.argsort(self.bounds[families], kind="stable")
        by_bound: IntArray = families[order]
        return by_bound

    def configurations(self, families: IntArray) -> Configurations:
        """Return the configurations of some families, with bounds from their work alone."""
        configs = configurations_of(self.view, self.families, families, self.bounds[families])

        # Now that the number of stages is known, the mean work of a stage is a tighter bound, and
        # the configuration's own factor can replace the smallest one.
        work_per_stage = self.work[configs.family] / configs.stages
        predicted = np.maximum(configs.bound / self.view.corrections.least_factor, work_per_stage)
        return configs._replace(bound=predicted * self._factors(configs))

    def _factors(self, configs: Configurations) -> FloatArray:
        """Return the smallest factor that measured runs put on the time of each configuration."""
        corrections = self.view.corrections
        if not corrections.timed:  # No run has a measured time.
            return np.full(len(configs.bound), corrections.least_factor)
        return np.array([corrections.factor_bound(degrees) for degrees in self.degrees(configs)])

    def degrees(self, configs: Configurations) -> Iterator[Degrees]:
        """Yield the degrees of each configuration."""
        return degrees_of(self.view, self.families, configs)

    def batches(self, configs: Configurations, positions: int = FINE) -> Iterator[Configurations]:
        """Yield the configurations in batches of a suitable size and order for `relaxation`.

        The period bound treats a run of consecutive stages alike, as one *position*. Here and
        below, `positions` limits their number to `COARSE` or `FINE`.
        """
        # The first and the last stage are two further positions.
        entries_per_config = max(len(self.best_case.clusters), 1) * (positions + 2)
        size = _ENTRIES_AT_ONCE // entries_per_config

        # Sorting by family also sorts by style, so a batch needs few calls of the cost formulas.
        configs = configs.take(np.argsort(configs.family, kind="stable"))
        for start in range(0, len(configs.family), size):
            yield configs.take(slice(start, start + size))

    def costs(self, family_rows: IntArray) -> ConfigurationCosts:
        """Return the best-case costs of some families, of any styles and with repetitions.

        The last axis of every array in the result follows `family_rows`.
        """
        distinct_rows, inverse = np.unique(family_rows, return_inverse=True)
        style_indices = self.families.style[distinct_rows]
        all_styles = styles(self.view)

        # Families are sorted by style, so the results are in the order of `distinct_rows`.
        costs, boundaries, blocks = [], [], []
        for style_index in dict.fromkeys(style_indices.tolist()):
            style = all_styles[style_index]
            rows = distinct_rows[style_indices == style_index]
            families = self.families.take(rows)
            style_costs = self._costs_of_style(style_index, style, families, rows)

            # The fewest bytes per send of each family, over the axes of what a stage can choose.
            sent = style_costs.sent.min(axis=STAGE_CHOICES)
            costs.append(style_costs)
            boundaries.append(
                self.best_case.sends.boundary_times(families, sent, style.is_interleaved)
            )
            # A block is the fewest GPUs that split no TP, CP, EP or HSDP shard group.
            blocks.append(block_gpus(variants(self.view, style, families)[0]))

        def in_requested_order(*arrays_by_style: FloatArray) -> FloatArray:
            return np.concatenate(arrays_by_style, axis=-1).take(inverse, axis=-1)

        return ConfigurationCosts(
            BestCaseCosts._make(map(in_requested_order, *costs)),
            BoundaryTimes._make(map(in_requested_order, *boundaries)),
            np.concatenate(blocks)[inverse],
        )

    def _costs_of_style(
        self, style_index: int, style: Style, families: Families, rows: IntArray
    ) -> BestCaseCosts:
        """Return the costs of `families`, which are these `rows`, from the cache if it has them."""
        cached = self._cached_costs.get(style)
        if cached is None:
            return self.best_case.costs(style, families)

        first_row_of_style = self.families.style.searchsorted(style_index)
        offsets = rows - first_row_of_style
        return BestCaseCosts._make(array.take(offsets, axis=-1) for array in cached)

    def release_costs(self) -> None:
        """Free the cached costs, which reference cycles would hold until a full collection."""
        self._cached_costs.clear()

    def relaxation(self, configs: Configurations, positions: int = FINE) -> Relaxation:
        """Return the input of the period bound for a batch of configurations."""
        inputs = self.costs(configs.family)
        return build_relaxation(
            self.best_case,
            self.families,
            configs,
            inputs,
            positions,
            forces_edges=True,
        )

    def prune(
        self,
        configs: Configurations,
        seconds: float,
        tick: Tick,
        precision: float = math.inf,
        positions: int = COARSE,
    ) -> Configurations:
        """Return the configurations for which the period bound allows a plan below `seconds`.

        If `seconds` is infinite, only memory is tested. With a finite relative `precision`, the
        bounds of the survivors are also raised by bisection.
        """
        surviving_batches = []
        for batch in self.batches(configs.take(configs.bound < seconds), positions):
            tick()
            relaxation = self.relaxation(batch, positions)
            if math.isinf(seconds):
                survives = fits_memory(relaxation)
            else:
                survives = is_open(relaxation, seconds / self._factors(batch), tick)
            surviving_batches.append(batch.take(survives))

        survivors = Configurations.concatenate(surviving_batches)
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
        """Raise the bounds of configurations that are open at `seconds` to their period bounds."""
        batches = []
        for batch in self.batches(configs, positions):
            relaxation = self.relaxation(batch, positions)

            # The relaxation has predicted times, without the factors of measured runs.
            factors = self._factors(batch)
            low = batch.bound / factors
            bounds = bisect_bounds(relaxation, low, seconds / factors, precision, tick)
            batches.append(batch._replace(bound=factors * bounds))
        return Configurations.concatenate(batches)

    def open_configurations(self, seconds: float, tick: Tick = lambda: None) -> Configurations:
        """Return all configurations for which no bound rules out a plan below `seconds`."""
        if seconds not in self._open_by_cutoff:
            configs = self.configurations(self.below(seconds))
            configs = self.prune(configs, seconds, tick, positions=COARSE)
            self._open_by_cutoff[seconds] = self.prune(configs, seconds, tick, positions=FINE)
        return self._open_by_cutoff[seconds]


def table_of(view: View, tick: Tick = lambda: None) -> FamilyTable:
    """Return the table of a view, which is built on first use and then cached in the view."""
    if view.table is None:
        view.table = FamilyTable(view, tick)
    table: FamilyTable = view.table
    return table
