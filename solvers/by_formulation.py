"""Solves a `Formulation` with its library's engine, and claims no more than the model covers."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from typing import Any

from planner.models.base.arrays import FloatArray
from planner.models.base.artefacts import Plan
from planner.models.base.errors import CapabilityError, InputError
from planner.models.base.evaluation import Evaluation
from planner.solvers.conflict import Conflict, find_conflict
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.cpsat import solve_cpsat
from planner.solvers.engines.cvxpy_engine import CLARABEL_TOLERANCES, solve_cvxpy
from planner.solvers.engines.outcome import OnSolution, Outcome, Status
from planner.solvers.engines.pulp_arrays import put_values, values_of
from planner.solvers.engines.pulp_engine import solve_pulp
from planner.solvers.engines.solutions import TOLERANCE, pulp_values
from planner.solvers.engines.usage import SOLVER_NAMES
from planner.solvers.formulation import ADDED, BACKENDS, Change, Formulation
from planner.solvers.formulation_start import solve_from

DEFAULT_SECONDS = 60.0
"""The solver's time without a time limit: with no symmetry breaking, a proof may take days."""
_NO_SUCH_PLAN = (
    "The solution meets the added constraints only by a cycle or by idle time, which no plan has, "
    "and was dropped. Limit shares and times from above instead."
)


def solve_model(
    formulation: Formulation,
    evaluate: Callable[[Plan], Evaluation],
    run: Run,
    change: Change = None,
    start: Plan | None = None,
    on_outcome: Callable[[Outcome], None] = lambda outcome: None,
) -> Answer:
    """Return the solver's plan, with its bound or infeasibility if that holds for the instance.

    `start` is a plan to start from, and `on_outcome` gets the solver's own result.
    """
    backend, scope = _backend(formulation, run), formulation.bound_scope
    is_proof = formulation.accuracy in ("exact", "relaxation") or (
        formulation.accuracy == "restriction" and scope is not None
    )
    extended = f"{scope} and {ADDED}" if scope else ADDED
    blank = Answer(solver=SOLVER_NAMES[backend], solver_scope=extended if change else scope)
    if not is_proof:
        note = f"The model proves nothing about the instance; it covers {formulation.scope}."
        blank = replace(blank, notes=(note,))

    def answer_for(values: FloatArray | None, bound: float | None) -> Answer:
        answer = blank
        if is_proof and bound is not None and change != "objective":
            answer = replace(answer, solver_bound=bound * formulation.scale)
        if values is None:
            return answer
        if formulation.library == "pulp":
            put_values(formulation.model, values)
        plan = formulation.decode(values)
        evaluation = evaluate(plan)
        # Solver tolerances can carry even an exact model's solution over a limit.
        if evaluation.violations:
            limit = evaluation.violations[0].constraint
            note = f"The model's solution violates `{limit}`, and was dropped; use `auto`."
        elif change and _leaves_model(formulation, values, evaluation, answer.solver_bound):
            note = _NO_SUCH_PLAN
        else:
            return replace(answer, plan=plan, objective=evaluation.objective.value)
        return replace(answer, notes=(*answer.notes, note))

    def report(values: FloatArray, objective: float, bound: float | None) -> None:
        # Decoding may solve an LP, and HiGHS crashes if it is re-entered from its own thread.
        with ThreadPoolExecutor(1) as pool:
            answer = pool.submit(answer_for, values, bound).result()
        if answer.plan is not None:
            run.report("solve", answer=answer, bound=answer.solver_bound)

    run.report("solve")
    has_limit = run.remaining() is not None
    part = run if has_limit else run.part(seconds=DEFAULT_SECONDS)
    solve = partial(_run_engine, formulation.library, backend)
    outcome, notes = solve_from(start, formulation, solve, part, report)
    on_outcome(outcome)
    answer = answer_for(outcome.values, outcome.bound)
    return replace(
        answer,
        infeasible=is_proof and outcome.status is Status.INFEASIBLE,
        stopped_by=outcome.stopped_by,
        deterministic=run.budget.workers == 1 or (not run.budget.workers and backend != "cpsat"),
        backends=outcome.backends,
        notes=(*answer.notes, *notes, *_advice(outcome, change, has_limit=has_limit)),
    )


def conflict_in(formulation: Formulation, added: Mapping[str, Sequence[Any]], run: Run) -> Conflict:
    """Return which of the `added` rows make a model infeasible, found in the time that is left."""
    part = run.part(seconds=DEFAULT_SECONDS if run.remaining() is None else None)
    solve = partial(_run_engine, formulation.library, _backend(formulation, run))
    conflict = find_conflict(formulation.library, formulation.model, added, solve, part)

    # The copies share the model's variables, and their solutions are none of the model's.
    if formulation.library != "cpsat":
        name = "varValue" if formulation.library == "pulp" else "value"
        for variable in formulation.model.variables():
            setattr(variable, name, None)
    return conflict


def _leaves_model(
    formulation: Formulation, values: FloatArray, evaluation: Evaluation, bound: float | None
) -> bool:
    """Return whether a decoded plan violates the model that its solution satisfied."""
    objective, sign = evaluation.objective, 1 if evaluation.objective.sense == "min" else -1
    if bound and objective.value and sign * (bound - objective.value) > TOLERANCE * abs(bound):
        return True  # No plan of the model beats its bound.
    # A decoder that changes the solution, as by cancelling cycles, writes it back.
    if formulation.library == "pulp" and (values_of(formulation.model.variables()) != values).any():
        try:
            pulp_values(formulation.model, None)
        except InputError:
            return True
    return False


def _backend(formulation: Formulation, run: Run) -> str:
    backends = BACKENDS[formulation.library]
    backend = run.options.get("backend", backends[0])
    if backend not in backends:
        known = " or ".join(f"`{name}`" for name in backends)
        raise CapabilityError(
            f"`{backend}` cannot solve this formulation. Choose the back end {known}."
        )
    return str(backend)


def _run_engine(
    library: str,
    backend: str,
    model: Any,
    run: Run,
    report: OnSolution | None = None,
    hint: FloatArray | None = None,
) -> Outcome:
    if library == "pulp":
        names = (variable.name for variable in model.variables())
        start = None if hint is None else dict(zip(names, hint.tolist(), strict=True))
        return solve_pulp(model, run=run, backend=backend, hint=start, on_solution=report)
    if library == "cpsat":
        if hint is not None:
            model = model.clone()
            model.clear_hints()
            model.proto.solution_hint.vars.extend(range(len(hint)))
            model.proto.solution_hint.values.extend(map(round, hint.tolist()))
        return solve_cpsat(model, run=run, on_solution=report)
    options = CLARABEL_TOLERANCES if backend == "clarabel" else None
    return solve_cvxpy(model, run=run, backend=backend, options=options)


def _advice(outcome: Outcome, change: Change, *, has_limit: bool) -> Iterator[str]:
    if outcome.stopped_by == "time" and not has_limit:
        yield f"The solver stopped after {DEFAULT_SECONDS:g} s; set a time limit to search longer."
    if change == "objective" and outcome.objective is not None:
        value = f"{outcome.objective:.6g} ({outcome.status.value}, solver-reported)"
        yield f"The model has another objective, which reaches {value} and gives no bound here."
    if outcome.stopped_by is None and not outcome.has_solution:
        yield f"The solver found no solution, and reports the model as {outcome.status.value}."
        if outcome.status is Status.UNKNOWN and outcome.backend == "clarabel":
            yield "The constraints may be infeasible; the back end `scs` may decide that."
