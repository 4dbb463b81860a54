"""Pruning of parallelism configurations by two lower bounds on their iteration time.

A *family* is a set of configurations that differ only in their numbers of stages and chunks. The
families of one *style* share their categorical choices, and are evaluated together as arrays.

1. `FamilyTable` gives every family the cheap *work bound*: total work over total GPU capacity.
2. `below` selects the families whose work bound beats a cutoff, and `configurations` expands them.
3. `prune` applies the *period bound* (see `period`), which tests whether the stages could hold all
   layers within the cutoff. `bisect` turns this test into a bound on the time.

A configuration that survives both bounds is *open*; `open_configurations` runs all three steps.
"""

import copy
import functools
import math
from collections.abc import Callable, Hashable, Iterator

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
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
"""A callback that is called at regular intervals, and may raise to stop the computation."""

# Tuning values for speed and memory.
_FAMILIES_AT_ONCE = 16_384
_MAX_CACHED_BYTES = 32 * 2**20
"""The costs behind the work bounds are cached up to this size; the others are recomputed."""
_ENTRIES_AT_ONCE = 25_000
"""Configurations times clusters times positions in a batch, so that the arrays stay small."""
_FIRST_GROWTH = 1.2
"""The factor by which the first round of a bisection tries to raise a bound."""
_PROBES_AT_ONCE = 32
"""Testing this many times in one call costs little more than testing one."""

_ROUNDING = 1 - 1e-12
"""Lowers a bound, so that rounding errors cannot make it invalid."""

_STAGE_CHOICES = (0, 1, 2)
"""The axes of `BestCaseCosts` over which a stage can choose.

Its arrays are `[kind of stage, cluster, variant, part, family]`, some without the axis `part`. A
`PURE` stage lies in one cluster, and the other kinds span several. A *variant* is a TP degree and a
recomputation. The *parts* are the kinds of layer, the embedding and the output layer.
"""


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
        self.single_cluster_bounds = dict.fromkeys(self.best_case.clusters, math.inf)

        # Other modules keep their results here; this class does not read them.
        self.closest: tuple[float, Degrees] | None = None
        """The result of `infeasibility.closest`."""
        self.shortlists: dict[float, tuple[Configurations, float]] = {}
        """By cutoff: the configurations that may hold runners-up, and a bound on all others."""
        self.partitions: dict[Hashable, tuple[float, IntArray, int]] = {}
        """By heuristic and placement: the score, the layers and the effort of a partition."""

        self._cached_costs: dict[Style, BestCaseCosts] = {}
        self._open_by_cutoff: dict[float, Configurations] = {}

        batches, bounds, shortfalls, works = [], [], [], []
        for style, batch, costs in self._priced_batches(tick):
            bound, shortfall, work = self._work_bounds(style, batch, costs)
            batches.append(batch)
            bounds.append(bound)
            shortfalls.append(shortfall)
            works.append(work)

        # The empty first entries allow for an instance without any family.
        empty = Families(*np.zeros((len(Families._fields), 0), np.int64))
        self.families = Families._make(map(np.concatenate, zip(empty, *batches, strict=True)))
        self.work = np.concatenate([[], *works])
        self.shortfall = np.concatenate([[], *shortfalls])

        # Measured runs multiply each predicted time by a *factor*. The smallest is valid for all.
        self.bounds = np.concatenate([[], *bounds]) * view.corrections.least_factor

    def _priced_batches(self, tick: Tick) -> Iterator[tuple[Style, Families, BestCaseCosts]]:
        """Yield the runnable families with their costs, and cache those of the small styles."""
        view = self.view
        cost_bytes = 0
        for style, families in candidates(view):
            runnable_by_variant = [is_runnable(view, x) for x in variants(view, style, families)]
            families = families.take(np.any(runnable_by_variant, axis=0))
            family_count = len(families.data)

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
        """The table whose period bound also covers stages that are spread over nodes."""
        if not self.view.search.spread_stages:
            return self

        # Spreading can only speed up transfers, which the work bound ignores.
        table = copy.copy(self)
        table.best_case = BestCaseModel(self.view, covers_spread=True)
        table._open_by_cutoff = {}
        table.shortlists = {}
        return table

    def _work_bounds(
        self, style: Style, families: Families, costs: BestCaseCosts
    ) -> tuple[FloatArray, ...]:
        """Return the entries of `bounds`, `shortfall` and `work` for families of one style."""
        view = self.view

        # The last kind of stage, `SHARING`, shares its NICs with another stage. That never makes
        # its parts cheaper, so it is dropped.
        costs = BestCaseCosts._make(values[:SHARING] for values in costs)
        is_possible = costs.is_possible

        # How often each part occurs: the layers of each kind, one embedding and one output layer.
        part_counts = np.append(np.bincount(view.prices.kinds), [1, 1])[:, None]

        # The time of each part in one iteration, and that times the GPUs of its stage.
        micro_batches = view.batches(families.data, families.micro_batch)
        seconds = micro_batches * costs.work + costs.closing
        stage_gpus = np.array([layout.stage_gpus for layout in variants(view, style, families)])
        gpu_seconds = seconds * stage_gpus[:, None]

        # The GPUs must supply all these GPU seconds.
        self._lower_single_cluster_bounds(gpu_seconds[PURE], is_possible[PURE], part_counts)
        capacity_bound = self._capacity_bound(gpu_seconds, is_possible, part_counts)

        # Some stage has at least the mean of the work.
        allowed_stages = min(view.pipelines[-1], view.layers) if style.has_pipeline else 1
        max_stages = np.minimum(view.most_gpus // families.stage_gpus, allowed_stages)
        work = _cheapest_total(seconds, is_possible, part_counts) * _ROUNDING
        bound = np.maximum(capacity_bound * _ROUNDING, work / max_stages)

        # Some stage has at least the mean of the memory.
        needed_bytes = _cheapest_total(costs.resident + costs.activations, is_possible, part_counts)
        free_bytes = np.where(is_possible, costs.free_memory, -NEVER).max(axis=_STAGE_CHOICES)
        shortfall = needed_bytes / max_stages - free_bytes

        can_run = is_possible.any(axis=_STAGE_CHOICES)
        return np.where(can_run, bound, np.inf), shortfall, work

    def _capacity_bound(
        self, gpu_seconds: FloatArray, is_possible: BoolArray, part_counts: IntArray
    ) -> FloatArray:
        """Return each family's total work over the total GPU capacity, by weak duality.

        1. Give a GPU second in cluster c a value, its `dual`. Any value is valid; here it is 1 over
           the GPU seconds that c needs for the whole model.
        2. The parts `demand` at least the value of their GPU seconds, each where that is lowest.
        3. In each second, the clusters `supply` the value of all their GPUs.
        4. So an iteration takes at least `demand` / `supply` seconds.

        Say that 8 GPUs need 80 GPU seconds for the model, and 8 others need twice that for every
        part. Then the demand is 1, the supply is 8/80 + 8/160, and the bound is 6.7 seconds.
        """
        # Sum over the parts, and take each cluster's best kind of stage and variant.
        model_gpu_seconds = np.where(is_possible, (part_counts * gpu_seconds).sum(axis=3), np.inf)
        dual = 1 / model_gpu_seconds.min(axis=(0, 2))  # [cluster, family]
        demand = _cheapest_total(gpu_seconds * dual[:, None, None], is_possible, part_counts)

        # A plan lies within one island, a connected set of clusters, so the best island counts.
        clusters = self.best_case.clusters
        is_in_island = np.array([np.isin(clusters, list(island)) for island in self.view.islands])
        island_gpus = np.where(is_in_island, self.best_case.gpus, 0)  # [island, cluster]
        supply = (island_gpus @ dual).max(axis=0, initial=1 / NEVER)
        return np.asarray(demand / supply)

    def _lower_single_cluster_bounds(
        self, gpu_seconds: FloatArray, is_possible: BoolArray, part_counts: IntArray
    ) -> None:
        """Update `single_cluster_bounds` from `gpu_seconds[cluster, variant, part, family]`."""
        view = self.view
        best_variant = np.where(is_possible[:, :, None], gpu_seconds, np.inf).min(axis=1)
        best_family = (part_counts * best_variant).sum(axis=1).min(axis=1)

        bounds = self.single_cluster_bounds
        for cluster, model_gpu_seconds in zip(self.best_case.clusters, best_family, strict=True):
            bound = view.corrections.least_factor * model_gpu_seconds / view.clusters[cluster].gpus
            bounds[cluster] = min(bounds[cluster], bound)

    def below(self, seconds: float) -> IntArray:
        """Return the families that may fit and beat `seconds`, the lowest work bound first."""
        families = np.flatnonzero((self.bounds < seconds) & (self.shortfall <= 0))
        return families[np.argsort(self.bounds[families], kind="stable")]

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
        """Return the best-case costs of some families, of any styles and with repetitions."""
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

            sent = style_costs.sent.min(axis=_STAGE_CHOICES)  # The fewest bytes per send.
            costs.append(style_costs)
            boundaries.append(self.best_case.boundary_times(families, sent, style.is_interleaved))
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
            bounds = _bisect_bounds(relaxation, low, seconds / factors, precision, tick)
            batches.append(batch._replace(bound=factors * bounds))
        return Configurations.concatenate(batches)

    def open_configurations(self, seconds: float, tick: Tick = lambda: None) -> Configurations:
        """Return all configurations for which no bound rules out a plan below `seconds`."""
        if seconds not in self._open_by_cutoff:
            configs = self.configurations(self.below(seconds))
            configs = self.prune(configs, seconds, tick, positions=COARSE)
            self._open_by_cutoff[seconds] = self.prune(configs, seconds, tick, positions=FINE)
        return self._open_by_cutoff[seconds]


def _cheapest_total(
    values: FloatArray, is_possible: BoolArray, part_counts: IntArray
) -> FloatArray:
    """Return each family's sum of `values` over the model, with every part on its best stage."""
    minimum = np.where(is_possible[:, :, :, None], values, NEVER).min(axis=_STAGE_CHOICES)
    return np.asarray((part_counts * minimum).sum(axis=0))


def _bisect_bounds(
    relaxation: Relaxation, low: FloatArray, cutoff: FloatArray, precision: float, tick: Tick
) -> FloatArray:
    """Return the period bound of each configuration, which lies between `low` and `cutoff`.

    Each round tests geometrically spaced times above `low`. Their range starts small, and grows
    from round to round until it reaches a time that is open (galloping search).
    """
    # The time `low` is a valid bound, and at `high` the configuration is open.
    low = low.copy()
    high = np.minimum(cutoff, NEVER)
    growth = _FIRST_GROWTH

    while True:
        unsettled = np.flatnonzero(high > low * (1 + precision))
        if len(unsettled) == 0:
            return low

        # The probes divide the range above `low` into equal ratios. If `growth` is 2, the range
        # ends at 4 `low` at the latest. One probe is then at 2 `low`, and three are at 1.4, 2 and
        # 2.8 times `low`.
        probes = max(_PROBES_AT_ONCE // len(unsettled), 1)
        range_ratio = np.minimum(high[unsettled] / low[unsettled], growth**2)
        exponents = np.arange(1, probes + 1)[:, None] / (probes + 1)
        times = low[unsettled] * range_ratio**exponents  # [probe, configuration]

        repeated = relaxation.take(np.tile(unsettled, probes))
        survives = is_open(repeated, times.ravel(), tick, precision).reshape(times.shape)

        # The lowest open time becomes `high`. All probes below it were refuted, and the highest of
        # them becomes `low`.
        high[unsettled] = np.where(survives, times, high[unsettled]).min(axis=0)
        low[unsettled] = np.where(times < high[unsettled], times, low[unsettled]).max(axis=0)
        growth = min(growth**2, NEVER)


def table_of(view: View, tick: Tick = lambda: None) -> FamilyTable:
    """Return the table of a view, which is built on first use and then cached in the view."""
    if view.table is None:
        view.table = FamilyTable(view, tick)
    table: FamilyTable = view.table
    return table
