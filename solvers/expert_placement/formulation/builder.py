"""The integer programs for `planner.formulate`: which instances they accept, and what they expose.

`planner.formulate` gives users a solver model of expert placement to which they can add
constraints. The load objectives have a program for PuLP (`LINEAR`) and CP-SAT (`CP`), and the
objective `affinity` has one for PuLP. All expose the variables `copies[layer, expert, gpu]`, the
replicas of an expert on a GPU.

A load objective (`balances`) minimises the *peak* of each layer, the load of its busiest GPU.
`affinity` minimises the cost of the tokens that change GPU between consecutive layers.

If the PuLP model of a load objective would be too large, it keeps the replica counts of a plan.
If it is still too large, it also omits the loads; see `fewest_moves`.

Each `_refuses_...` function returns why an instance has no such model, or `None` if it has one.
"""

from collections.abc import Callable, Set
from dataclasses import replace
from functools import partial
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.base.evaluation import PlanWarning
from planner.models.expert_placement.costs.loads import slot_loads
from planner.models.expert_placement.costs.replicas import sum_by_expert
from planner.models.expert_placement.evaluate import evaluate
from planner.models.expert_placement.evaluation.metric_values import OBJECTIVES
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import Placement, into_slots
from planner.models.expert_placement.proofs import replica_sets
from planner.models.expert_placement.proofs.peaks.layers import layer_bounds
from planner.models.expert_placement.view import View
from planner.solvers.contract import Run
from planner.solvers.engines.names import name_variables
from planner.solvers.engines.outcome import Outcome
from planner.solvers.expert_placement.formulation.copies import CopyEntries, Index, counts_of_plan
from planner.solvers.expert_placement.formulation.decoding import chosen_parts, load_placement
from planner.solvers.expert_placement.formulation.load_ilp import (
    PRICING_CONSTRAINTS,
    add_served,
    build_load_ilp,
)
from planner.solvers.expert_placement.formulation.scaled_program import has_integer_loads
from planner.solvers.formulation import Builder, Formulation, Library, too_large
from planner.solvers.formulation_start import Agreement
from planner.solvers.nearest_solution import Repair, nearest_solution

# Constants of `_agreement`, which scores how near a solution is to a given plan. A replica that
# stays on its GPU scores 100 to 120, by its load. Each replica of an expert that the plan
# replicates scores another 300. Moving two replicas thus costs less than dropping one of those.
_UNMOVED_WEIGHT = 100
_HEAVIEST_BONUS = 20
_REPLICATED_WEIGHT = 300

_MAX_COEFFICIENTS = 2_000_000
"""Limit on the coefficients in the load rows of all steps. PuLP builds as many in some seconds."""
_WITHOUT_MODEL = (
    "keep experts on given GPUs with `pin`, leave GPUs out with `topology.failed_gpus`, or score "
    "your own placements with `pl.evaluator`"
)
"""The advice for an instance that is too large for a solver model."""
_GIVEN_COUNTS = PlanWarning(
    code="model-restricted",
    field="pin",
    message=(
        "The replica counts were chosen without the added constraints. For other counts, pass "
        "another plan as `around`. The fields `pin` and `constraints` leave the counts free."
    ),
)

PartialSolver = Callable[..., Outcome]
"""Solves a model without loads, given the instance, its `FewestMoves` and their arguments."""


def _refuses_linear(instance: ExpertPlacement) -> str | None:
    if instance.objective == "affinity":
        return _refuses_affinity(instance.view)
    if not instance.balances:
        return "it supports the objectives load, step_load, activated_experts and affinity"
    return None


def _keeps_counts(instance: ExpertPlacement) -> bool:
    """Return whether the PuLP model takes the replica counts from a plan, to be smaller."""
    return instance.balances and _refuses_load(instance.view) is not None


def _omits_loads(instance: ExpertPlacement) -> bool:
    """Return whether the PuLP model is too large for load rows, even with given replica counts."""
    if not _keeps_counts(instance):
        return False
    view = instance.view
    return not _has_even_shares(view) or _refuses_load(view, has_given_counts=True) is not None


def _refuses_file(instance: ExpertPlacement) -> str | None:
    if not _omits_loads(instance):
        return None
    return (
        "at this size the model has no loads, so another solver could not balance them; "
        "use `pl.formulate` and its `solve`"
    )


def _has_even_shares(view: View) -> bool:
    return not view.planning_rule and view.fields.split != "uneven"


def _refuses_cp(instance: ExpertPlacement) -> str | None:
    view = instance.view
    if not instance.balances:
        return "it supports the objectives load, step_load and activated_experts"
    if reason := _refuses_load(view):
        return reason
    if not has_integer_loads(view, list(range(view.layers))):
        return "CP-SAT needs integer loads, a round price, equal GPUs, and no `split: uneven`"
    return None


def _refuses_load(view: View, *, has_given_counts: bool = False) -> str | None:
    # Under a `planning_rule` the shares depend on the replicas' GPUs, so the program needs a
    # variable for every set of GPUs that could hold an expert.
    if view.planning_rule and not replica_sets.can_enumerate(view):
        return f"`split: {view.fields.split}` leaves too many ways to place an expert"

    # An expert's share on a GPU has a variable for each possible number of replicas. An `uneven`
    # split chooses the shares freely, and needs only one.
    replica_counts = replica_sets.max_replicas(view)
    if has_given_counts or view.fields.split == "uneven":
        replica_counts = 1
    share_variables = view.layers * view.experts * view.gpus * replica_counts

    # If the objective sums the peaks of the recorded steps (batches), each has its own load rows.
    steps = view.profile.step_count if view.sums_steps else 1
    coefficients = steps * share_variables
    if coefficients > _MAX_COEFFICIENTS:
        return f"its load rows would have {coefficients:,} coefficients; {_WITHOUT_MODEL}"

    other_variables = view.layers * steps
    if not has_given_counts:  # With them, the `copies` themselves serve as shares.
        other_variables += view.layers * view.experts * (view.gpus + replica_counts)
    return too_large(share_variables + other_variables, _WITHOUT_MODEL)


def _refuses_affinity(view: View) -> str | None:
    if view.may_replicate or view.slots_per_layer != view.experts:
        return "for affinity it supports neither replicas nor empty slots"
    if _level_costs(view) is None:
        return "for affinity it needs one cost within nodes and a higher one between them"

    # Two experts of consecutive layers form a pair if tokens pass between them. Its rows take as
    # long to build as variables, so the size counts each pair once per GPU.
    pairs = int(np.count_nonzero(view.profile.transitions))
    return too_large(view.gpus * (view.layers * view.experts + pairs), _WITHOUT_MODEL)


def _level_costs(view: View) -> tuple[float, float] | None:
    """Return the cost of changing the GPU, and the extra cost of changing the node.

    The result is `None` if these two costs do not describe all distances between GPUs.
    """
    is_other_gpu = ~np.eye(view.gpus, dtype=bool)
    is_other_node = view.node_of_gpu[:, None] != view.node_of_gpu
    largest = float(view.distance.max())
    gpu_cost = float(view.distance[is_other_gpu].min(initial=largest))
    node_cost = largest - gpu_cost

    two_levels = np.where(is_other_gpu, gpu_cost, 0.0) + np.where(is_other_node, node_cost, 0.0)
    return (gpu_cost, node_cost) if np.allclose(view.distance, two_levels) else None


def linear_formulation(
    instance: ExpertPlacement,
    around: Placement | None = None,
    solve_partial: PartialSolver | None = None,
) -> Formulation:
    """Return the model in PuLP; `solve_partial` solves the largest, which has no loads."""
    view = instance.view
    if not instance.balances:
        return _affinity_formulation(view)
    if around is None:
        return _load_formulation(view, "pulp")

    if not _is_complete(view, around):
        raise CapabilityError("`around` must fill every slot of this instance, with every expert")
    if _omits_loads(instance):
        return _moves_formulation(instance, around, solve_partial)

    replicas = sum_by_expert(around.by_gpu(view), view.experts).astype(np.int64)
    return replace(
        _load_formulation(view, "pulp", replicas),
        accuracy="restriction",
        scope="every placement with the replica counts of one plan",
        bound_scope="the given replica counts",
        _fixed_choices=_warn_of_counts,
        _is_too_large_to_search=True,
    )


def _is_complete(view: View, plan: Placement) -> bool:
    """Return whether each layer of a plan has every expert, and nothing else, in its slots."""
    if plan.experts.shape != (view.layers, view.slots_per_layer):
        return False
    return all(set(slots) == set(range(view.experts)) for slots in plan.experts.tolist())


def _load_formulation(
    view: View, library: Library, replicas: IntArray | None = None
) -> Formulation:
    """Return the min-max bin packing of all layers, for PuLP or CP-SAT."""
    # The lower bounds on the peaks stay valid when users add constraints. An infinite bound cannot
    # be written as a row, but the other rows then admit no plan either.
    bounds = np.nan_to_num(layer_bounds(view), posinf=0)
    layers = list(range(view.layers))
    program, counts = build_load_ilp(
        view, layers, bounds, is_integral=library == "cpsat", replicas=replicas
    )

    # The search for an initial solution drops the rows that only compute the peaks (`cost_rows`).
    # Those rows imply that every expert has a replica, so this has to be stated separately.
    if replicas is None:
        add_served(program, counts)

    copies = {
        (layer, gpu, expert): counts[layer][gpu][expert]
        for layer, gpu, expert in np.ndindex(view.layers, view.gpus, view.experts)
    }
    placement = partial(load_placement, program, counts)
    scale = 1 / program.scale
    cost_rows = program.row_names(PRICING_CONSTRAINTS)

    repair = None
    if library == "pulp" and _has_even_shares(view):
        # That module loads PuLP, which a refusal does not need.
        from planner.solvers.expert_placement.formulation.swap_repair import repair_by_swaps

        repair = partial(repair_by_swaps, view, program, placement, copies)
    return _formulation(view, library, program.model, copies, scale, placement, cost_rows, repair)


def _moves_formulation(
    instance: ExpertPlacement, around: Placement, solve_partial: PartialSolver | None
) -> Formulation:
    """Return the model without loads, whose `solve` moves few replicas of the plan `around`."""
    # That module loads PuLP, which a refusal does not need.
    from planner.solvers.expert_placement.formulation.fewest_moves import FewestMoves

    view = instance.view
    if evaluate(instance, around).violations:
        raise CapabilityError("at this size, `around` must keep the limits of the instance")

    moves = FewestMoves(view, around, _unmoved_weights(view, around))
    given = "replica counts and nodes of groups" if view.confined_groups else "replica counts"
    return Formulation(
        library="pulp",
        model=moves.copies.model,
        variables={"copies": moves.copies},
        quantities={"copies": CopyEntries(view, moves.copies)},
        objective=view.fields.objective,
        unit=str(OBJECTIVES[view.fields.objective].unit),
        accuracy="restriction",
        scope=(
            f"at least every placement with the {given} of one plan, but `model` has only the "
            "added constraints and no loads: `solve` moves few replicas, and then balances them"
        ),
        bound_scope=f"the given {given}",
        decode=lambda values: _plan(view, moves.placement(values)),
        _fixed_choices=_warn_of_counts,
        _assignment=partial(counts_of_plan, view, moves.copies.created),
        _solve_partial=partial(solve_partial, instance, moves) if solve_partial else moves.solve,
        _is_too_large_to_search=True,
    )


def _warn_of_counts(plan: Placement | None) -> PlanWarning | None:
    return _GIVEN_COUNTS if plan is None else None


def _plan(view: View, placed: IntArray) -> Placement:
    """Return the plan with the experts `placed` [L, G, c], and the best shares if they are free."""
    shares = None
    if view.fields.balances and view.fields.split == "uneven":
        from planner.solvers.expert_placement.common.shares import best_shares

        shares = best_shares(view, placed, Run())
    return Placement(experts=placed.reshape(view.layers, -1), shares=shares)


def _affinity_formulation(view: View) -> Formulation:
    """Return the program for `affinity` in PuLP: ExFlow's partitioning of experts among GPUs."""
    # That module loads PuLP, which a refusal does not need.
    from planner.solvers.expert_placement.formulation.affinity_ilp import build_affinity_ilp

    costs = _level_costs(view)
    assert costs is not None
    problem, on_gpu = build_affinity_ilp(view, *costs)

    copies = {
        (layer, gpu, expert): binary for (layer, expert, gpu), binary in np.ndenumerate(on_gpu)
    }

    def placement(_: FloatArray) -> IntArray:
        return into_slots(view, chosen_parts(on_gpu))

    return _formulation(view, "pulp", problem, copies, 1.0, placement)


def _formulation(
    view: View,
    library: Library,
    model: Any,
    copies: dict[Index, Any],
    scale: float,
    placement: Callable[[FloatArray], IntArray],
    cost_rows: Set[str] = frozenset(),
    repair: Repair | None = None,
) -> Formulation:
    """Wrap a solver model, with the conversions between its solutions and plans.

    Parameters
    ----------
    view, library, model
        The instance as arrays, and its model in that solver library.
    copies
        The model's variables by layer, working GPU and expert.
    scale
        Factor from the model's objective to the instance's objective.
    placement
        Returns the expert in each slot [layers, GPUs, slots per GPU] from a solution's values.
    cost_rows
        Names of the rows that exclude no plan, and only compute its objective.
    repair
        The local search that balances a plan after it was fitted to added rows.
    """
    # Users number the GPUs including failed ones.
    number_of = view.working.tolist()
    by_key = {
        (layer, expert, number_of[gpu]): count for (layer, gpu, expert), count in copies.items()
    }

    objective = view.fields.objective
    return Formulation(
        library=library,
        model=model,
        variables=name_variables({"copies": by_key}),
        quantities={"copies": CopyEntries(view, by_key)},
        objective=objective,
        unit=str(OBJECTIVES[objective].unit),
        scale=scale,
        scope="every placement within the limits",
        decode=lambda values: _plan(view, placement(values)),
        agreement=partial(_agreement, view, copies, cost_rows),
        _fit=partial(nearest_solution, repair),
        _assignment=partial(counts_of_plan, view, copies),
    )


def _agreement(
    view: View, copies: dict[Index, Any], cost_rows: Set[str], plan: Placement
) -> Agreement:
    """Return a weighted sum of the `copies` that measures how near a solution is to `plan`.

    Maximising it gives the solver an initial solution if a user's constraints exclude the plan.
    """
    is_replicated = sum_by_expert(plan.by_gpu(view), view.experts) > 1  # [layer, expert]
    unmoved_weights = _unmoved_weights(view, plan)

    # Every replica of an expert that the plan replicates also counts, on whichever GPU.
    weights = []
    for (layer, gpu, expert), variable in copies.items():
        weight = unmoved_weights.get((layer, gpu, expert), 0)
        if is_replicated[layer, expert]:
            weight += _REPLICATED_WEIGHT
        weights.append((variable, weight))
    return Agreement(weights, cost_rows)


def _unmoved_weights(view: View, plan: Placement) -> dict[Index, int]:
    """Return what each replica of a plan scores if it stays on its GPU; more if it is heavy."""
    placed = plan.by_gpu(view)
    loads = slot_loads(view.profile.loads, placed, None)  # [layer, GPU, slot], with equal shares.
    heaviest = loads.max(axis=(1, 2))

    weights = {}
    for layer, gpu, slot in np.ndindex(placed.shape):
        expert = int(placed[layer, gpu, slot])
        relative_load = float(loads[layer, gpu, slot] / (heaviest[layer] or 1.0))
        bonus = round(_HEAVIEST_BONUS * relative_load)
        weights[layer, gpu, expert] = _UNMOVED_WEIGHT + bonus
    return weights


# With `takes_plan="start"`, a plan that the user passes becomes the solver's warm start.
LINEAR = Builder(
    build=linear_formulation,
    refuses=_refuses_linear,
    needs_plan=_keeps_counts,
    takes_plan="start",
    refuses_file=_refuses_file,
)
CP = Builder(
    build=lambda instance: _load_formulation(instance.view, "cpsat"),
    refuses=_refuses_cp,
    takes_plan="start",
)
