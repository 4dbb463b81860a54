"""The integer programs for `planner.formulate`: which instances they accept, and what they expose.

Both expose the variables `copies[layer, expert, gpu]`, the replicas of an expert on a GPU.
"""

from collections.abc import Callable, Set
from functools import partial
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs.objectives import by_expert, slot_loads
from planner.models.expert_placement.evaluation.metric_values import OBJECTIVES
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import Placement, into_slots
from planner.models.expert_placement.proofs import replica_sets
from planner.models.expert_placement.proofs.peaks import layer_bounds
from planner.models.expert_placement.view import View
from planner.solvers.contract import Run
from planner.solvers.engines.names import name_variables
from planner.solvers.expert_placement.formulation.decoding import chosen_parts, load_placement
from planner.solvers.expert_placement.formulation.load_ilp import (
    PRICING_CONSTRAINTS,
    add_served,
    build_load_ilp,
)
from planner.solvers.expert_placement.formulation.scaled_program import has_integer_loads
from planner.solvers.formulation import Agreement, Builder, Formulation, Library, too_large

_KEPT, _HEAVIEST, _REPLICATED = 100, 20, 300
"""Agreement of a replica that stays, more if it is heavy, and of any of a replicated expert: moving
light replicas, even two, harms the balance less than taking one from a busy expert."""
_MOST_COEFFICIENTS = 2_000_000
"""Of the load rows, which every step repeats; PuLP builds as many in some seconds."""
_WITHOUT_MODEL = (
    "keep experts on given GPUs with `pin`, leave GPUs out with `topology.failed_gpus`, or score "
    "your own placements with `pl.evaluator`"
)
"""What an operator can do at any size, whose layers and GPUs are given."""


def _refuses_linear(instance: ExpertPlacement) -> str | None:
    if instance.objective == "affinity":
        return _refuses_affinity(instance.view)
    if not instance.balances:
        return "it supports the objectives load, step_load, activated_experts and affinity"
    return _refuses_load(instance.view)


def _refuses_cp(instance: ExpertPlacement) -> str | None:
    view = instance.view
    if not instance.balances:
        return "it supports the objectives load, step_load and activated_experts"
    if (reason := _refuses_load(view)) or has_integer_loads(view, list(range(view.layers))):
        return reason
    return "CP-SAT needs integer loads, a round price, equal GPUs, and no `split: uneven`"


def _refuses_load(view: View) -> str | None:
    if view.planning_rule and not replica_sets.can_enumerate(view):
        return f"`split: {view.fields.split}` leaves too many ways to place an expert"
    choices = 1 if view.fields.split == "uneven" else replica_sets.max_replicas(view)
    steps = view.profile.step_count if view.sums_steps else 1
    shares = view.layers * view.experts * view.gpus * choices
    if steps * shares > _MOST_COEFFICIENTS:
        return f"its load rows would have {steps * shares:,} coefficients; {_WITHOUT_MODEL}"
    others = view.layers * (view.experts * (view.gpus + choices) + steps)
    return too_large(shares + others, _WITHOUT_MODEL)


def _refuses_affinity(view: View) -> str | None:
    if view.fills_slots or view.width != view.experts:
        return "for affinity it supports neither replicas nor empty slots"
    if _level_costs(view) is None:
        return "for affinity it needs one cost within nodes and a higher one between them"
    # Each pair of experts has two rows per GPU, which take as long to build as variables.
    pairs = int(np.count_nonzero(view.profile.transitions))
    return too_large(view.gpus * (view.layers * view.experts + pairs), _WITHOUT_MODEL)


def _level_costs(view: View) -> tuple[float, float] | None:
    """Return the cost of changing the GPU and the extra cost of changing the node, or `None`."""
    other_gpu, other_node = ~np.eye(view.gpus, dtype=bool), view.node[:, None] != view.node
    far = float(view.distance.max())
    near = float(view.distance[other_gpu].min(initial=far))
    is_two_level = np.allclose(view.distance, near * other_gpu + (far - near) * other_node)
    return (near, far - near) if is_two_level else None


def _linear(instance: ExpertPlacement) -> Formulation:
    view = instance.view
    return _load_formulation(view, "pulp") if instance.balances else _affinity_formulation(view)


def _load_formulation(view: View, library: Library) -> Formulation:
    # The lower bounds on the peaks stay valid when constraints are added.
    layers = list(range(view.layers))
    # An infinite bound cannot be written as a row; the other rows then admit no plan either.
    bounds = np.nan_to_num(layer_bounds(view), posinf=0)
    program, counts = build_load_ilp(view, layers, bounds, is_integral=library == "cpsat")
    add_served(program, counts)

    copies = {
        (layer, expert, gpu): count
        for layer, by_gpu in enumerate(counts)
        for gpu, on_gpu in zip(view.working.tolist(), by_gpu, strict=True)
        for expert, count in enumerate(on_gpu)
    }
    placement = partial(load_placement, program, counts)
    scale = 1 / program.scale
    cost_rows = program.row_names(PRICING_CONSTRAINTS)
    return _formulation(view, library, program.model, copies, scale, placement, cost_rows)


def _affinity_formulation(view: View) -> Formulation:
    # That module loads PuLP, which a refusal does not need.
    from planner.solvers.expert_placement.formulation.affinity_ilp import build_affinity_ilp

    costs = _level_costs(view)
    assert costs is not None
    problem, on_gpu = build_affinity_ilp(view, *costs)

    copies = {
        (layer, expert, int(view.working[gpu])): binary
        for (layer, expert, gpu), binary in np.ndenumerate(on_gpu)
    }

    def placement(_: FloatArray) -> IntArray:
        return into_slots(view, chosen_parts(on_gpu))

    return _formulation(view, "pulp", problem, copies, 1.0, placement)


def _formulation(
    view: View,
    library: Library,
    model: Any,
    copies: dict[tuple[int, int, int], Any],
    scale: float,
    placement: Callable[[FloatArray], IntArray],
    cost_rows: Set[str] = frozenset(),
) -> Formulation:
    def decode(values: FloatArray) -> Placement:
        placed, shares = placement(values), None
        if view.fields.balances and view.fields.split == "uneven":
            from planner.solvers.expert_placement.common.shares import best_shares

            shares = best_shares(view, placed, Run())
        return Placement(experts=placed.reshape(view.layers, -1), shares=shares)

    def agreement(plan: Placement) -> Agreement:
        placed, kept = plan.by_gpu(view), dict[Any, int]()
        loads = slot_loads(view.profile.loads, placed, None)
        for (layer, gpu, slot), expert in np.ndenumerate(placed):
            share = float(loads[layer, gpu, slot] / (loads[layer].max() or 1.0))
            kept[layer, expert, view.working[gpu]] = _KEPT + round(_HEAVIEST * share)
        bonus = _REPLICATED * (by_expert(placed, view.experts) > 1)
        weights = [(each, kept.get(key, 0) + int(bonus[key[:2]])) for key, each in copies.items()]
        return Agreement(weights, cost_rows)

    objective = view.fields.objective
    return Formulation(
        library=library,
        model=model,
        variables=name_variables({"copies": copies}),
        objective=objective,
        unit=str(OBJECTIVES[objective].unit),
        scale=scale,
        scope="every placement within the limits",
        decode=decode,
        agreement=agreement,
    )


LINEAR = Builder(build=_linear, refuses=_refuses_linear, takes_plan="start")
CP = Builder(
    build=lambda instance: _load_formulation(instance.view, "cpsat"),
    refuses=_refuses_cp,
    takes_plan="start",
)
