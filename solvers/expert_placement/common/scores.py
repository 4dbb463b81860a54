"""The figures by which placements are compared, on held-out steps if there are any."""

from typing import NamedTuple
from weakref import WeakKeyDictionary

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs.layer_time import LayerTimes, layer_times
from planner.models.expert_placement.costs.loads import max_to_mean, peaks_by_step, shares_of
from planner.models.expert_placement.costs.objectives import layer_costs
from planner.models.expert_placement.evaluate import scored_pair
from planner.models.expert_placement.plan import Placement
from planner.models.expert_placement.view import View

_TIMES: WeakKeyDictionary[View, dict[tuple[bytes, bytes], LayerTimes]] = WeakKeyDictionary()
"""The times by view, placement and shares; several parts of an answer quote each of them."""


class ScoredPlacement(NamedTuple):
    """The placement that stands for a plan in comparisons, with its test view and token shares."""

    view: View
    placed: IntArray
    shares: FloatArray | None


def scored_placement(view: View, plan: Placement) -> ScoredPlacement:
    """Return the test view, with a placement that was made without its held-out steps.

    Under the objective `step_load`, the plan itself is made from all steps. It therefore carries a
    second placement, made from the earlier steps only, which `scored_pair` returns with the test
    view. If no steps are held out, the plan's own placement is returned.
    """
    test_view, test_plan = scored_pair(view, plan) or (view, plan)

    # Both views have the same GPUs and slots, so either can decode the placement.
    placed = test_plan.by_gpu(view)
    return ScoredPlacement(test_view, placed, shares_of(view, placed, test_plan.shares))


def scored_times(view: View, placed: IntArray, shares: FloatArray | None) -> LayerTimes:
    """Return the times of a placement, on the view's held-out steps if it has any."""
    known = _TIMES.setdefault(view, {})
    key = (placed.tobytes(), b"" if shares is None else shares.tobytes())
    if key not in known:
        known[key] = layer_times(view, view.evaluation or view.profile, placed, shares)
    return known[key]


def score(name: str, view: View, placed: IntArray, shares: FloatArray | None) -> float:
    """Return a metric of a placement, on the view's held-out steps if it has any.

    `name` is `layer_time` (seconds), `peak_activation` (active experts on the busiest GPU, summed
    over the layers), or `max_to_mean` (peak over mean load, both summed over layers and steps).
    """
    routing = view.evaluation or view.profile
    if name == "layer_time":
        return scored_times(view, placed, shares).mean
    if name == "peak_activation":
        # `layer_costs` is each layer's value of the view's own objective.
        return float(layer_costs(view, routing, placed, shares).sum())

    # A GPU's load is its tokens divided by its relative `speed`.
    peak_load = peaks_by_step(view, routing, placed, shares).sum()
    return max_to_mean(view, routing, peak_load)
