"""Beam search on the pooled relaxation, with greedy placement of its pipelines on real GPUs.

With many clusters there are too many placements to enumerate. The relaxation therefore chooses for
each stage only a *pool*, a set of similar clusters, and charges the lowest cost within that pool.
Its optimum is a lower bound for every placement on real GPUs. It is solved for each family. The
search

1. *opens* each family, that is, tabulates lower bounds for the first stages of its pipelines
   (`PrefixBounds`), among them the `root_bound` for a whole pipeline;
2. runs a beam search on each family with growing widths, which raises the family's bound and
   returns its best pooled pipelines;
3. assigns the replicas of these pipelines to clusters first-fit, and evaluates the resulting plans.

`search.objective` is the iteration time of the best plan so far. Only plans below `search.target`,
which is that time less the requested gap, are sought. A step of effort is about a microsecond.
"""

import contextlib
import copy
import math
from dataclasses import dataclass

from planner.models.base.errors import SpentError, StoppedError
from planner.models.heterogeneous_training.proofs.certificate import (
    PooledCertificate,
    WorkCertificate,
)
from planner.models.heterogeneous_training.proofs.check import work_bound
from planner.models.heterogeneous_training.proofs.effort import MAX_STEPS, Effort
from planner.models.heterogeneous_training.proofs.profiles.families import family_groups, group_of
from planner.models.heterogeneous_training.proofs.profiles.pooled.labelling import (
    PooledPipeline,
    bounds_factory,
    search_labels,
)
from planner.models.heterogeneous_training.proofs.profiles.pooled.pools import Pools
from planner.models.heterogeneous_training.proofs.profiles.pooled.prefixes import PrefixBounds
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.view import View
from planner.solvers.heterogeneous_training.common.proof import CHECK_STEPS, TIE
from planner.solvers.heterogeneous_training.search.profiles.pooled_placement import placed_plans
from planner.solvers.heterogeneous_training.search.profiles.state import (
    ProfileSearch,
    evaluation_steps,
    iteration_time,
)

# These two are the limits of `suits_contiguous_search`.
_FEW_CLUSTERS = 4
_FEW_GPUS = 64

# The shares of a time limit that this search may use, with and without the exact search to follow.
_SHARED_DEADLINE = 0.4
_SOLE_DEADLINE = 0.65

# A first round on a sample of the families.
_SAMPLED_FAMILIES = 12
_FIRST_WIDTH = 20
_FIRST_CUTOFF_RATIO = 2.5
"""The first round ignores pipelines that take over this many times the sample's lowest bound."""

_WIDTHS = (200, 3_000, 30_000)
"""The beam width of each later round: the partial pipelines that are kept per stage."""

# Limits on effort. Verifying the bound repeats this search, so these are half of the limits that
# apply to verification.
_VERIFIABLE_STEPS = MAX_STEPS / 2
"""Limit on the whole search."""
_UNTIMED_BEAM_STEPS = CHECK_STEPS / 2
"""A further limit on the later rounds alone, if the run has no time limit."""

_IMBALANCE_DIVISOR = 3
"""The slowest stage is guessed to have 1 / this of a layer more than the mean."""


@dataclass
class _FamilyProgress:
    """The state of the search in one opened family."""

    prefixes: PrefixBounds
    bound: float
    """Lower bound on the family's iteration time, in seconds."""
    table_steps: int
    """The effort of opening the family."""
    label_steps: int = 0
    """The effort of the last beam search."""
    width: float = 0
    """The largest beam width so far; infinite if the search was exact."""


def suits_contiguous_search(view: View) -> bool:
    """Return whether the exact search over contiguous placements should follow the pooled one.

    A contiguous placement visits each cluster at most once, and takes consecutive GPUs. That search
    is more accurate than pools are, but it finishes only with few clusters. Under the network model
    of the planner Sailor, it also needs few GPUs.
    """
    if len(view.nonempty_clusters) > _FEW_CLUSTERS:
        return False
    uses_sailor_model = bool(view.sailor_fits)  # The instance gives Sailor's bandwidth curves.
    return not uses_sailor_model or view.gpus <= _FEW_GPUS


def solve_pooled_relaxation(search: ProfileSearch) -> None:
    """Find plans and a bound for every placement, by beam searches of growing width."""
    # The relaxation is used only with profiles of layer costs, and if its tables are small enough.
    view = search.view
    if not view.profiles:
        return
    pools = Pools(view)
    if not pools.is_tractable:
        return

    search.set_deadline(_SHARED_DEADLINE if suits_contiguous_search(view) else _SOLE_DEADLINE)
    effort = Effort(_VERIFIABLE_STEPS, search.tick)
    make_prefixes = bounds_factory(pools)

    # Families that differ only in their DP degree may be bounded together. So each entry is a
    # family with the DP degrees for which it stands.
    unopened = list(family_groups(view))
    opened: list[_FamilyProgress] = []

    def open_families(stride: int) -> None:
        """Open every `stride`-th of the unopened families."""
        for family, data_degrees in unopened[::stride]:
            steps_before = effort.steps
            prefixes = make_prefixes(family, data_degrees, effort)
            table_steps = effort.steps - steps_before
            opened.append(_FamilyProgress(prefixes, prefixes.root_bound, table_steps))
            unopened.remove((family, data_degrees))

    # The search ends early if the run is stopped, or if its effort is spent.
    with contextlib.suppress(StoppedError, SpentError):
        # A sample of families gives a plan at once, and with it a target for the others.
        open_families(stride=max(1, len(unopened) // _SAMPLED_FAMILIES))
        sample_bound = min((family.bound for family in opened), default=0)
        _beam_round(search, opened, _FIRST_WIDTH, _FIRST_CUTOFF_RATIO * sample_bound)

        open_families(stride=1)

        if search.available_seconds is None:  # The run has no time limit.
            effort.max_steps = min(effort.max_steps, effort.steps + _UNTIMED_BEAM_STEPS)
        for width in _WIDTHS:
            search.bound = _lowest_bound(search, opened)
            _beam_round(search, opened, width)

    _store_bounds(search, opened, are_all_opened=not unopened)


def _lowest_bound(search: ProfileSearch, opened: list[_FamilyProgress]) -> float:
    """Return the lowest bound of the opened families, but at most the search's target."""
    return min([search.target, *(family.bound for family in opened)])


def _store_bounds(
    search: ProfileSearch, opened: list[_FamilyProgress], *, are_all_opened: bool
) -> None:
    """Store each family's bound in the search, and certify a bound for all plans."""
    # `group_of` gives the key of the families that are bounded together.
    search.pooled_bounds = {
        group_of(search.view, family.prefixes.family): family.bound for family in opened
    }

    # A certificate's value is `None` if the bound is infinite, that is, if no plan exists.
    if not are_all_opened:  # Only the weaker bound from total work covers the other families.
        search.bound = work_bound(search.instance)
        search.certificate = WorkCertificate(
            value=search.bound if search.bound < math.inf else None
        )
        return

    # Verification opens every family, and searches those that their tables do not rule out.
    search.bound = _lowest_bound(search, opened)
    steps = 0
    for family in opened:
        steps += family.table_steps
        if family.prefixes.root_bound < search.bound:
            steps += family.label_steps
    value = search.bound if search.bound < math.inf else None
    search.certificate = PooledCertificate(value=value, steps=steps)


def _estimated_time(family: _FamilyProgress) -> float:
    """Guess a family's best time from its bound: layers divide less evenly among more stages.

    With 24 layers on 8 stages, the mean is 3 layers. If the slowest stage has a third of a layer
    more, the `imbalance` is 1/9.
    """
    prefixes = family.prefixes
    layers = prefixes.pools.view.layers

    # Assume one stage per GPU. `supply` has the GPUs that one DP replica can get from each of
    # several sets of clusters.
    stages = float(prefixes.supply.max())
    imbalance = stages / (_IMBALANCE_DIVISOR * layers)
    return prefixes.root_bound * (1 + imbalance)


def _beam_round(
    search: ProfileSearch, opened: list[_FamilyProgress], width: int, max_seconds: float = math.inf
) -> None:
    """Search every family with one beam width, for plans below the target and `max_seconds`."""
    for family in sorted(opened, key=_estimated_time):
        cutoff = min(search.target, max_seconds)
        if family.width >= width or family.bound >= cutoff:
            continue

        # The search narrows the tables to its cutoff, so it gets a copy.
        effort = family.prefixes.effort
        steps_before = effort.steps
        outcome = search_labels(copy.copy(family.prefixes), cutoff, width)
        family.label_steps = effort.steps - steps_before

        # No wider beam is needed if this one dropped nothing that could lead to a better pipeline,
        # and `max_seconds` did not hide any plans below the target.
        was_exact = outcome.is_complete and cutoff == search.target
        family.width = math.inf if was_exact else width
        # The bound is lowered by a tiny margin, which allows for rounding errors.
        family.bound = max(family.bound, outcome.bound / (1 + TIE / 4))

        for pipeline in outcome.pipelines:
            if pipeline.seconds < search.target:
                _place_and_submit(search, family.prefixes, pipeline)


def _place_and_submit(
    search: ProfileSearch, prefixes: PrefixBounds, pipeline: PooledPipeline
) -> None:
    """Place a pooled pipeline on GPUs in up to four ways, and submit the plans that are faster."""
    view = search.view
    for plan in placed_plans(view, prefixes.pools, prefixes.family, pipeline):
        prefixes.effort.spend(evaluation_steps(view, plan))
        # The simulation alone is cheaper than the evaluation, which also checks feasibility.
        if Iteration(view, plan).time < search.objective:
            search.submit(plan, iteration_time(search.instance, plan))
