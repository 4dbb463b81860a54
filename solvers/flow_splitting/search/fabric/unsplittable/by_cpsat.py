"""The method `exact`: unsplittable flows on two tiers, solved step by step with CP-SAT.

The heuristics of `exact_search` run first, and their best solution is the solver's hint. The model
has a variable for each *choice*: a class of identical flows, with a spine that it can use.
"""

from planner.models.base.arrays import FloatArray
from planner.models.base.rounding import lower
from planner.models.flow_splitting.instance import FlowSplitting
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.fabric_state import FabricState
from planner.solvers.flow_splitting.common.flow_classes import group_flows
from planner.solvers.flow_splitting.search.fabric.unsplittable import exact_search
from planner.solvers.flow_splitting.search.fabric.unsplittable.cpsat_model import (
    add_hint,
    build_model,
    read_subflows,
)

MAX_CHOICES = 200_000
"""Most choices in a step."""


def refuses(instance: FlowSplitting) -> str | None:
    """Return why the method does not support the instance, or `None`."""
    return exact_search.refuses(instance, MAX_CHOICES)


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return the best plan of unsplit flows, with its bounds."""
    return exact_search.solve(instance, run, MAX_CHOICES, solve_by_cpsat)


def solve_by_cpsat(state: FabricState) -> None:
    """Solve the model of one step, and submit every solution and bound to its state."""
    from planner.solvers.engines.cpsat import solve_cpsat

    run = state.run
    remaining = run.remaining()
    built = build_model(group_flows(state.flows), state.fabric, state.bound)
    if built is None:
        return
    add_hint(built, state.fabric, state.best)

    def on_solution(values: FloatArray, *_: float | None) -> None:
        state.submit_subflows(read_subflows(built, state.fabric, values))

    def on_bound(bound: float) -> None:
        # Rates that were rounded down to integers make the model slower than the fabric, which the
        # factor `shrink` undoes. `lower` rounds down by the error of 4 floating-point operations.
        state.submit_solver_bound(lower(bound * built.scale.shrink, 4), "CP-SAT")

    # With a time limit, the step gets its share of the time among the steps still to be solved.
    outcome = solve_cpsat(
        built.model,
        run=run,
        scale=1.0 / built.scale.unit,
        on_solution=on_solution,
        on_bound=on_bound,
        options={} if remaining is None else {"max_time_in_seconds": remaining * state.time_share},
    )

    state.record(outcome)
    state.is_deterministic &= run.budget.workers == 1

    if outcome.values is not None:
        on_solution(outcome.values)
    if outcome.bound is not None:
        on_bound(outcome.bound)
