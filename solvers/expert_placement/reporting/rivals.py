"""The placements that are used without a planner, and their scores on held-out steps."""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.performance import Practice
from planner.models.expert_placement.costs.layer_time import layer_times
from planner.models.expert_placement.costs.objectives import layer_costs, peaks_by_step, shares_of
from planner.models.expert_placement.evaluate import scored_pair
from planner.models.expert_placement.plan import Placement, contiguous
from planner.models.expert_placement.view import View
from planner.solvers.expert_placement.common.greedy import eplb_placement
from planner.solvers.headline import Baseline

TIE = 0.005
"""Relative difference on held-out steps that is always a tie even if its noise is unknown."""
MANY_SAMPLES = 30
"""Degrees of freedom from which Student's t distribution is taken as normal."""

CONTIGUOUS = Baseline(name="contiguous placement", method="contiguous")
CURRENT = Baseline(name="the current placement", method="in_force")


class Rival(NamedTuple):
    """A baseline with its placement [L, G, c]; without `shares`, replicas split evenly."""

    baseline: Baseline
    placed: IntArray
    shares: FloatArray | None


def rivals(view: View, earlier: View, method: str) -> Iterator[Rival]:
    """Yield the baselines of a balanced plan by `method`; EPLB plans on the view `earlier`."""
    if (current := view.current) is not None and view.held.any(axis=1).all():
        yield Rival(replace(CURRENT, short="current"), current, shares_of(view, current))
    if method == "eplb":
        placed = contiguous(view)
        yield Rival(CONTIGUOUS, placed, shares_of(view, placed))
        return

    yield engine_eplb(earlier)
    if view.node_groups and not view.groups and view.fields.split != "by_rank":
        # The plan spreads groups over nodes, so EPLB is also given that freedom.
        placed = eplb_placement(earlier, earlier.profile.loads)
        yield Rival(Baseline(name="global EPLB"), placed, None)


def engine_eplb(view: View) -> Rival:
    """Return the EPLB that the engine would run."""
    # vLLM-Ascend's EPLB ignores groups, and its maps are dispatched by rank. SGLang and vLLM keep
    # groups on nodes where they can, and split the tokens of their own maps evenly.
    is_ascend = view.fields.split == "by_rank"
    groups = 0 if is_ascend else view.node_groups
    placed = eplb_placement(replace(view, groups=groups or view.groups), view.profile.loads)

    baseline = Baseline(name="hierarchical EPLB" if groups else "EPLB", short="EPLB", method="eplb")
    return Rival(baseline, placed, shares_of(view, placed) if is_ascend else None)


def baseline_placement(
    view: View, earlier: View, method: str, practice: Practice
) -> tuple[IntArray, FloatArray | None]:
    """Return the placement [L, G, c] and the shares behind a baseline of a plan by `method`.

    `earlier` is the view of `scored_placement`.
    """
    if view.fields.balances:
        found = rivals(view, earlier, method)
        return next((placed, shares) for x, placed, shares in found if x.method == practice.method)
    placed = contiguous(view) if view.current is None else view.current
    return placed, shares_of(view, placed)


def scored_placement(view: View, plan: Placement) -> tuple[View, IntArray, FloatArray | None]:
    """Return the view that holds steps out, with the placement and shares that were made for it."""
    earlier, scored = scored_pair(view, plan) or (view, plan)
    placed = scored.by_gpu(view)
    return earlier, placed, shares_of(view, placed, scored.shares)


def score(name: str, view: View, placed: IntArray, shares: FloatArray | None) -> float:
    """Return a figure of a placement by its name, on the view's held-out steps if it has any."""
    routing = view.evaluation or view.profile
    if name == "layer_time":
        return layer_times(view, routing, placed, shares).mean
    if name == "peak_activation":
        return float(layer_costs(view, routing, placed, shares).sum())
    mean = routing.loads.sum() / view.speed.sum() or 1.0
    return float(peaks_by_step(view, routing, placed, shares).sum() / mean)


def is_within_noise(own: FloatArray, other: FloatArray) -> bool:
    """Return whether the sums of peaks [L, T] or [L] differ by at most `TIE`, or by noise.

    The noise is the 95 % interval of a paired t-test over the steps.
    """
    difference = (own - other).reshape(len(own), -1)
    steps = difference.shape[1]
    noise = 0.0
    if steps > 1:
        variance = steps * difference.var(axis=1, ddof=1).sum()
        noise = _standard_errors(len(difference) * (steps - 1)) * np.sqrt(variance)
    return bool(abs(difference.sum()) <= max(TIE * other.sum(), noise))


def _standard_errors(degrees_of_freedom: int) -> float:
    """Return the half-width of a 95 % interval: 2, or more if few samples estimate the variance."""
    if degrees_of_freedom >= MANY_SAMPLES:
        return 2.0
    from scipy.special import stdtrit

    return float(stdtrit(degrees_of_freedom, 0.975))
