"""The baseline placements that a plan is compared with.

The baselines are the current placement, the *contiguous* one (experts in index order), and EPLB,
DeepSeek's Expert Parallelism Load Balancer. Hierarchical EPLB keeps each group of experts on one
node, and global EPLB does not.

For a fair test, the plan and EPLB are both made from the earlier steps, and scored on the last
ones, which are *held out*. `test_view` is the view of the instance with that division: `profile`
has the earlier steps, and `evaluation` the held-out ones, or `None` if there are none.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import Violation
from planner.models.base.performance import Practice
from planner.models.constraints.rule import Rule
from planner.models.expert_placement.costs.layer_time import has_layer_time
from planner.models.expert_placement.costs.loads import shares_of
from planner.models.expert_placement.costs.placed_by_time import is_placed_by_time
from planner.models.expert_placement.evaluation.quantities import meets_rules
from planner.models.expert_placement.evaluation.violations import VIOLATIONS, constraint_violations
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import Placement, contiguous
from planner.models.expert_placement.view import View
from planner.solvers.expert_placement.common.greedy import eplb_placement
from planner.solvers.expert_placement.common.margins import TIE, min_saving
from planner.solvers.expert_placement.common.scores import score
from planner.solvers.headline import Baseline

MANY_SAMPLES = 30
"""Degrees of freedom from which Student's t distribution is taken as normal."""

CONTIGUOUS = Baseline(name="linear placement", method="contiguous")
CURRENT = Baseline(name="the current placement", method="in_force")
HIERARCHICAL = Baseline(name="hierarchical EPLB", short="EPLB", method="eplb")


class Rival(NamedTuple):
    """A baseline with its placement and token shares."""

    baseline: Baseline
    placed: IntArray
    """The expert in each slot, as [L, G, c] for L layers, G GPUs and c slots per GPU."""
    shares: FloatArray | None
    """Each slot's share of its expert's tokens; `None` means that replicas split them evenly."""


def rivals(view: View, test_view: View, method: str) -> Iterator[Rival]:
    """Yield the baselines for an objective that balances loads; `method` has made the plan."""
    # The current placement is a baseline only if every expert still has a replica in it.
    current = view.current
    if current is not None and view.held_now.any(axis=1).all():
        yield Rival(replace(CURRENT, short="current"), current, shares_of(view, current))

    # EPLB is not compared with itself.
    if method != "eplb":
        yield from eplb_variants(test_view)

    # Without a given map or pins, an engine starts with the experts in index order.
    is_default = current is None and view.pin_mask is None
    if method == "eplb" or (is_default and method != CONTIGUOUS.method):
        placed = contiguous(view)
        yield Rival(CONTIGUOUS, placed, shares_of(view, placed))


def ruled_out_baselines(
    view: View, test_view: View, method: str, rules: Sequence[Rule]
) -> list[Baseline]:
    """Return the first baseline that violates a rule, if any, with a plan that shows which."""
    if not rules:
        return []

    for baseline, placed, _ in rivals(view, test_view, method):
        has_same_slots = placed.shape[2] == view.slots
        if has_same_slots and not meets_rules(view, rules, placed):
            plan = partial(Placement, experts=placed.reshape(view.layers, -1))
            return [Baseline(name=baseline.name, plan=plan, exempt=list(VIOLATIONS))]
    return []


def eplb_variants(view: View) -> Iterator[Rival]:
    """Yield the engine's EPLB, and global EPLB where that differs and the plan is as free."""
    yield engine_eplb(view)

    plan_must_keep_groups = view.confined_groups > 0
    # If the engine's EPLB keeps groups on nodes but the plan need not, give EPLB that freedom too.
    if _engine_is_hierarchical(view) and not plan_must_keep_groups:
        placed = eplb_placement(view, view.profile.loads)
        yield Rival(Baseline(name="global EPLB"), placed, None)


def engine_eplb(view: View) -> Rival:
    """Return the placement that the serving engine's own EPLB would make from `view.profile`."""
    if _engine_is_hierarchical(view):
        return _hierarchical_eplb(view)

    placed = eplb_placement(view, view.profile.loads)
    baseline = Baseline(name="EPLB", short="EPLB", method="eplb")
    if _is_vllm_ascend(view):
        # `shares_of` divides each expert's tokens by the engine's rule for choosing a replica.
        return Rival(baseline, placed, shares_of(view, placed))

    # SGLang and vLLM split tokens evenly among the replicas that their own EPLB places.
    return Rival(baseline, placed, shares=None)


def is_returned_by_method(view: View, rival: Rival) -> bool:
    """Return whether the method `eplb` gives the engine's EPLB as a feasible plan."""
    if view.has_replicas and view.fields.split == "nearest":  # The engine's EPLB splits evenly.
        return False
    placed = eplb_placement(view, view.profile.loads)
    return np.array_equal(placed, rival.placed) and not any(constraint_violations(view, placed))


def written_violations(view: View, placed: IntArray) -> list[Violation]:
    """Return the violated limits that the user wrote; defaults do not count against a baseline."""
    violations = constraint_violations(view, placed)
    return [violation for violation in violations if view.fields._is_written(violation.constraint)]


def repeats_an_expert(view: View, placed: IntArray) -> bool:
    """Return whether a GPU holds an expert twice, although the instance forbids that."""
    violations = constraint_violations(view, placed)
    return any(violation.constraint == "limits.distinct_gpus" for violation in violations)


def _hierarchical_eplb(view: View) -> Rival:
    """Return EPLB's placement with every group of experts on one node, and evenly split tokens."""
    with_groups_on_nodes = replace(view, confined_groups=view.node_groups)
    placed = eplb_placement(with_groups_on_nodes, view.profile.loads)
    return Rival(HIERARCHICAL, placed, shares=None)


def _engine_is_hierarchical(view: View) -> bool:
    """Return whether the engine uses hierarchical EPLB, as all but vLLM-Ascend do if they can."""
    groups_divide_over_nodes = view.node_groups > 0
    return groups_divide_over_nodes and not _is_vllm_ascend(view)


def _is_vllm_ascend(view: View) -> bool:
    """Return whether each rank uses one fixed replica of an expert, as in vLLM-Ascend."""
    return view.fields.split == "by_rank"


def baseline_placement(
    view: View, test_view: View, method: str, practice: Practice
) -> tuple[IntArray, FloatArray | None]:
    """Rebuild the placement and the shares of a baseline, from its record `practice` in a result.

    `method` is the method that made the plan.
    """
    has_load_objective = view.fields.balances
    if has_load_objective:
        for baseline, placed, shares in rivals(view, test_view, method):
            if baseline.name == practice.description or baseline.method == practice.method:
                return placed, shares

    # The other objectives minimise traffic, and are not compared with EPLB.
    placed = contiguous(view) if view.current is None else view.current
    return placed, shares_of(view, placed)


def replaces_previous(
    instance: ExpertPlacement, new: Placement, previous: Placement
) -> bool | None:
    """Return whether a new plan wins or loses by its time; `None` if the objective decides."""
    view = instance.view
    if not (instance.balances and has_layer_time(view)):
        return None

    def time_of(plan: Placement) -> float:
        placed = plan.by_gpu(view)
        return score("layer_time", view, placed, shares_of(view, placed, plan.shares))

    new_time = time_of(new)
    previous_time = time_of(previous)
    if is_placed_by_time(view) and new_time < (1 - min_saving(view)) * previous_time:
        return True

    # Where moves have a price, saving them may be worth a little time.
    tolerated_loss = min_saving(view) if view.move_price else 0
    if previous_time < (1 - tolerated_loss) * new_time:
        return False
    return None


def is_within_noise(plan_peaks: FloatArray, rival_peaks: FloatArray) -> bool:
    """Return whether two sums of peak loads differ by at most `TIE`, or by sampling noise.

    The peaks have the shape [L, steps], or [L], from which no noise can be estimated. The noise is
    the 95 % interval of a paired t-test over the steps.
    """
    difference = (plan_peaks - rival_peaks).reshape(len(plan_peaks), -1)
    layers, steps = difference.shape

    noise = 0.0
    if steps > 1:
        # With independent steps and layers, Var(total) = steps * sum of the layers' variances.
        variance = steps * difference.var(axis=1, ddof=1).sum()
        noise = _critical_t_value(layers * (steps - 1)) * np.sqrt(variance)

    return bool(abs(difference.sum()) <= max(TIE * rival_peaks.sum(), noise))


def _critical_t_value(degrees_of_freedom: int) -> float:
    """Return the half-width of a 95 % interval in standard errors, by Student's t distribution."""
    if degrees_of_freedom >= MANY_SAMPLES:
        return 2.0

    from scipy.special import stdtrit

    return float(stdtrit(degrees_of_freedom, 0.975))
