"""An ILP for operator sharding after Alpa (arXiv 2201.12023). The LP relaxation is solved first.

Each *variable* v chooses the sharding s of an operator or parameter. A *term* T is the cost of
resharding or saving one tensor: a table over the placements a at its source, and the
placements b that a reader r may need. Readers that need the same placement pay only once.

    x[v, s]        v has the value s             binary; sum over s = 1
    y[T, r, a, b]  T goes from a to b for r      its marginals equal the x of the source and of r
    z[T, a, b]     some reader needs a to b      z >= y; only z has a cost
    peak           the largest working set       peak >= the working set of each operator
    memory         resident bytes (parameters, states, saved tensors) + peak <= limit
"""

from dataclasses import replace
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.evaluation import Reason
from planner.models.operator_sharding.certificate import MessageCertificate
from planner.models.operator_sharding.instance import OperatorSharding
from planner.models.operator_sharding.tables.costs import Costs, End, Point, Term
from planner.models.operator_sharding.tables.messages import message_bound
from planner.solvers.contract import Answer, Run
from planner.solvers.operator_sharding import baselines, pricing

MAX_QUICK_COLUMNS = 100_000
"""Up to this size, the method `auto` prefers the ILP to variable elimination on relaxed costs."""
MAX_COLUMNS = 600_000
"""A larger program is not built."""

_SOURCE_AXIS, _READER_AXIS = 0, 1
"""The axes of a term's table."""


def columns(costs: Costs) -> int:
    """Return about how many columns the program has."""
    return sum(term.table.size * len(term.readers) for term in costs.terms)


def refuses(instance: OperatorSharding) -> str | None:
    """Say why the program is not built."""
    count = columns(instance.costs)
    if count <= MAX_COLUMNS:
        return None
    return (
        f"it would have {count:,} columns, more than {MAX_COLUMNS:,}; use `auto`, pin some "
        "operators or merge mesh dimensions"
    )


def time_unit(costs: Costs, known_seconds: float | None = None) -> float:
    """Return the program's unit of time: a thousandth of a known or estimated step time."""
    seconds = known_seconds or sum(float(variable.seconds.max()) for variable in costs.variables)
    return (seconds or 1e-3) / 1e3


class ShardingIlp:
    """The program in PuLP, initially as its LP relaxation.

    To keep the coefficients near 1, times are multiples of `unit` seconds, and memory is a fraction
    of `limit` bytes; `None` means no limit. `x[v][s]` is the column of x[v, s].
    """

    def __init__(self, costs: Costs, limit: float | None, unit: float) -> None:
        from planner.solvers.engines.pulp_model import Problem, pulp, weighted_sum

        self.costs = costs
        self.limit = limit
        self.unit = unit
        self.problem = Problem("sharding")
        self._weighted_sum = weighted_sum
        self._column_count = 0
        self._row_count = 0
        self._reader_rows: list[int] = []
        """The constraints that link y to the x of the readers, whose duals prove the bound."""

        self.x = [[self._add_column() for _ in variable.domain] for variable in costs.variables]
        self.z: list[dict[Any, Any]] = []
        """For each term, its z by the placements (a, b)."""

        # These are lists of (column, coefficient). A variable has its costs in arrays by value.
        seconds: list[tuple[Any, float]] = []
        resident: list[tuple[Any, float]] = []
        for x, variable in zip(self.x, costs.variables, strict=True):
            self._add_row(pulp.lpSum(x) == 1)
            seconds += zip(x, variable.seconds, strict=True)
            resident += zip(x, variable.resident, strict=True)
        for term in costs.terms:
            if term.is_memory:
                resident += self._add_term(term)
            else:
                seconds += self._add_term(term)

        self.problem += self._weighted_sum(seconds) / unit
        if limit is not None:
            self._add_memory_limit(resident, limit)

    def _add_column(self) -> Any:
        self._column_count += 1
        return self.problem.add_variable(f"c{self._column_count}", lowBound=0)

    def _add_row(self, constraint: Any) -> int:
        """Add a constraint, and return its index."""
        self.problem += constraint
        self._row_count += 1
        return self._row_count - 1

    def _add_term(self, term: Term) -> list[tuple[Any, float]]:
        """Add the y and z of a term with their constraints, and return each z with its cost."""
        # A pair is (a, b). Impossible ones have an infinite cost, and get no column.
        pairs = [tuple(pair) for pair in np.argwhere(np.isfinite(term.table)).tolist()]
        z = {pair: self._add_column() for pair in pairs}
        self.z.append(z)

        # A single reader has nobody to share with, so its y is z itself.
        is_shared = len(term.readers) > 1
        for reader in term.readers:
            y = {pair: self._add_column() for pair in pairs} if is_shared else z
            self._add_marginals(y, term, term.source, axis=_SOURCE_AXIS)
            self._reader_rows += self._add_marginals(y, term, reader, axis=_READER_AXIS)
            if is_shared:
                for pair in pairs:
                    self._add_row(z[pair] >= y[pair])
        return [(z[pair], term.table.item(pair)) for pair in pairs]

    def _add_marginals(self, y: dict[Any, Any], term: Term, end: End, axis: int) -> list[int]:
        """Tie y to the x of one `end` of a term, its source or a reader; return the new rows.

        The value s of the end's variable v needs the placement `end.positions[s]` on `axis`. So for
        the source, and likewise for a reader, each placement a gets the constraint

            sum over b of y[a, b] = sum of x[v, s] over the s with positions[s] = a
        """
        balances: list[list[tuple[Any, int]]] = [[] for _ in range(term.table.shape[axis])]
        for pair, y_column in y.items():
            balances[pair[axis]].append((y_column, 1))
        for x_column, position in zip(self.x[end.variable], end.positions.tolist(), strict=True):
            balances[position].append((x_column, -1))
        return [self._add_row(self._weighted_sum(balance) == 0) for balance in balances]

    def _add_memory_limit(self, resident: list[tuple[Any, float]], limit: float) -> None:
        peak = self._add_column()
        for x, variable in zip(self.x, self.costs.variables, strict=True):
            working = self._weighted_sum(zip(x, variable.working / limit, strict=True))
            self._add_row(working <= peak)
        self._add_row(self._weighted_sum(resident) / limit + peak <= 1)

    def rounded(self) -> Point:
        """Return the plan, with its time and memory, that takes each variable's largest x."""
        values = [int(np.argmax([column.varValue for column in x])) for x in self.x]
        return self.costs.point(values)

    def proof(self, duals: FloatArray, capacity: float) -> MessageCertificate:
        """Return the Lagrangian bound that the duals of the relaxation prove.

        Its multipliers are the `messages`, in seconds by term, reader and placement, and the
        `price` of memory. It holds for all plans that need at most `capacity` bytes.
        """
        messages = duals[self._reader_rows] * self.unit
        price = 0.0
        if self.limit:
            # The memory limit is the last row. Its dual is converted to seconds per byte.
            price = max(0.0, -duals[-1] * self.unit / self.limit)
        value = message_bound(self.costs, messages, price, capacity)
        return MessageCertificate(value=value, price=price, messages=messages)

    def make_binary(self) -> None:
        """Make x binary."""
        for x in self.x:
            for column in x:
                column.cat = "Integer"
                column.upBound = 1

    def exclude(self, point: Point) -> None:
        """Forbid one plan."""
        chosen = [(x[value], 1) for x, value in zip(self.x, point.values, strict=True)]
        self._add_row(self._weighted_sum(chosen) <= len(chosen) - 1)


def solve(instance: OperatorSharding, run: Run) -> Answer:
    """Return the best plan found. The LP's bound has a certificate; HiGHS's ILP bound has none."""
    from planner.solvers.engines.outcome import Status, is_closed
    from planner.solvers.engines.pulp_engine import solve_pulp

    costs = instance.costs
    view = instance.view
    answer = Answer()

    def offer(point: Point | None) -> None:
        """Keep a plan if it fits and is the fastest so far, and report the progress."""
        nonlocal answer
        best = np.inf if answer.objective is None else answer.objective
        # `view.capacity` is `view.limit` with a margin for rounding; infinite without a limit.
        if point and point.memory <= view.capacity and point.seconds < best:
            answer = replace(answer, plan=costs.plan(point.values), objective=point.seconds)
        run.report("milp", answer=answer)

    # Start from the standard layouts that apply to this instance.
    for name in baselines.NAMES:
        if baselines.refuses(name, instance) is None:
            offer(baselines.layout(name, instance))

    # The LP relaxation gives the certificate, and often an optimal plan too.
    program = ShardingIlp(costs, view.limit, time_unit(costs, answer.objective))
    outcome = solve_pulp(program.problem, run=run)
    if outcome.has_solution and outcome.duals is not None:
        proof = program.proof(outcome.duals, view.capacity)
        answer = replace(answer, certificate=proof, backends=outcome.backends)
        offer(program.rounded())
        if answer.objective is not None and is_closed(answer.objective, proof.value):
            return answer  # No gap remains between the plan and the bound.

    # A solution of the ILP may fit only within the solver's tolerance. Then exclude it and repeat.
    program.make_binary()
    while (outcome := solve_pulp(program.problem, run=run)).has_solution:
        point = program.rounded()
        offer(point)
        if point.memory <= view.capacity or run.stopping():
            break
        program.exclude(point)

    if outcome.status is Status.INFEASIBLE and answer.plan is None:
        return _no_plan(instance, run)
    bound = None if outcome.bound is None else outcome.bound * program.unit
    return replace(
        answer, solver_bound=bound, solver=outcome.backend, stopped_by=outcome.stopped_by
    )


def _no_plan(instance: OperatorSharding, run: Run) -> Answer:
    """Report infeasibility, with a certificate from variable elimination if that can run."""
    can_eliminate = pricing.tightest_relaxation(instance) is not None
    if can_eliminate:
        answer = pricing.solve(instance, run)
        if answer.infeasible or answer.plan is not None:
            return answer

    # Without a memory limit, the cause must be the pins.
    has_limit = instance.limits.memory is not None
    reason = Reason(
        code="memory-too-small" if has_limit else "pins-unreachable",
        constraint="limits.memory" if has_limit else "pin",
        where="every device",
        message="No plan satisfies both the pins and the limits. Raise the limit, or remove pins.",
    )
    return Answer(infeasible=True, solver=run.backend or "highs", reasons=(reason,))
