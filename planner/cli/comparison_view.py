"""Several methods side by side: one table of what they reach, one of how their plans differ."""

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any

from planner.cli import show
from planner.cli.result_view import warnings
from planner.results import shown
from planner.results.instance import known_instance
from planner.results.messages import violations_of
from planner.results.performance import figures_of
from planner.results.wording import bound_source, plans_with, reported_by, status_words

if TYPE_CHECKING:
    from planner.api.compare import Comparison, Row
    from planner.models.base.evaluation import Objective
    from planner.results.result import Result

STATISTICS = ("p5", "p95", "stderr", "draws", "seed")
"""What a stochastic method gives beside the mean of a metric, as `<name>_p5` and so on."""
MARK = "*"
"""Marks a status that is valid for one class of plans; each further class repeats it."""


def comparison(found: "Comparison") -> None:
    """Write a comparison to stdout."""
    first = next((row.objective for row in found.rows if row.objective), None)
    bound = "none known"
    if found.bound is not None:
        solvers = (result.provenance.solver for result in found.results.values())
        solver = next((name for name in solvers if name is not None), None)
        who = bound_source(found.bound_source, solver, scope=found.bound_scope)
        metrics = next((row.metrics for row in found.rows if row.objective), None)
        bound = f"{shown.judged(found.bound, found.problem, first, metrics)} ({who})"
    show.wrapped(f"{found.name}: best bound {bound}", indent=2)
    warnings(found.warning_lines())
    show.line()
    name = "objective" if first is None else shown.label_in(found.problem, first.name)
    columns = ("method", "type", "status", name, "vs bound", "verified", "time")
    rows = [_row(row, found.problem, _marks(found)) for row in found.rows]
    least_important = [columns.index(each) for each in ("type", "verified", "time", "vs bound")]
    show.table(columns, rows, right=(3, 4, 6), drop=least_important)
    _differences(found)
    remarks = list(_remarks(found))
    if remarks:
        show.line()
    for remark in remarks:
        show.wrapped(remark, indent=2)


def _row(row: "Row", problem: str, marks: Mapping[str, str]) -> tuple[str, ...]:
    status = "-" if row.status is None else status_words(row.status, None)
    value = ratio = "-"
    if row.objective is not None:
        value = _drawn(row.objective.name, row.metrics, row.objective, problem)
        if row.objective.value is not None and row.best_bound:
            ratio = shown.number(row.objective.value / row.best_bound)
    seconds = "-" if row.seconds is None else f"{row.seconds:.3f} s"
    mark = marks[row.bound_scope] if row.bound_scope and _is_marked(row) else ""
    verified = "yes" if row.verified else "no"
    return (row.method, row.proves or "-", f"{status}{mark}", value, ratio, verified, seconds)


def _marks(found: "Comparison") -> dict[str, str]:
    scopes = {row.bound_scope for row in found.rows if _is_marked(row)}
    return {scope: MARK * count for count, scope in enumerate(sorted(filter(None, scopes)), 1)}


def _is_marked(row: "Row") -> bool:
    return row.bound_scope is not None and row.status in ("optimal", "infeasible")


def _drawn(name: str, metrics: Mapping[str, Any], objective: "Objective", problem: str) -> str:
    """Return an objective; where it was drawn the mean, and p5 to p95 in brackets."""
    text = shown.predicted(objective, problem, metrics)
    if f"{name}_draws" not in metrics:
        return text
    ends = (shown.judged(metrics[f"{name}_{end}"], problem, objective) for end in ("p5", "p95"))
    return f"{text} [{' to '.join(ends)}]"


def _differences(found: "Comparison") -> None:
    """Write later objectives and main metrics in which the plans differ, one line per method."""
    cells = {row.method: _figures(row, found) for row in found.rows if row.metrics}
    names = dict.fromkeys(name for row in cells.values() for name in row)
    totals = {name for result in found.results.values() for name in _with_overhead(result)}
    differing = {name for name in names if len({row.get(name) for row in cells.values()}) > 1}
    listed = [name for name in names if name in totals | differing]
    if listed:
        show.line()
        headings = ["method", *listed]
        rows = [[method, *(row.get(name, "-") for name in listed)] for method, row in cells.items()]
        show.table(headings, rows, right=range(1, len(headings)))


def _figures(row: "Row", found: "Comparison") -> dict[str, str]:
    """Return the figures of one method beside its first objective, in words."""
    measures = shown.measures_of(found.problem)
    # `auto` has its choice in brackets.
    result = found.results[row.method.partition(" ")[0]]
    figures = _with_overhead(result)
    for objective in result.objectives[1:]:
        unit = shown.objective_unit(found.problem, objective)
        figures[shown.label_in(found.problem, objective.name)] = shown.quantity(
            objective.value, unit
        )
    left_out = {objective.name for objective in result.objectives}
    left_out |= {f"{name}_{part}" for name in row.metrics for part in STATISTICS}
    for name, value in row.metrics.items():
        measure = measures.get(name)
        is_main = measure is None or measure.is_main
        if name in left_out or isinstance(value, list) or not is_main:
            continue
        listed = [
            shown.metric(row.metrics.get(key), measure, known_instance(result))
            for key in (name, f"{name}_p5", f"{name}_p95")
        ]
        is_drawn = f"{name}_draws" in row.metrics
        figures[shown.label(name, measure)] = (
            f"{listed[0]} [{listed[1]} to {listed[2]}]" if is_drawn else listed[0]
        )
    return figures


def _with_overhead(result: "Result") -> dict[str, str]:
    """Return the figures of a result whose objective is only a part of the time that users see."""
    performance = figures_of(result)
    if performance is None or result.objective is None:
        return {}
    objective = result.objective.name
    measures = shown.measures_of(result.problem)
    figures = [x for x in (performance.figure, *performance.others) if x.name != objective]
    if not any(x.name in measures and measures[x.name].extends == objective for x in figures):
        return {}
    return {each.label: shown.figure_text(result.problem, each, each.value) for each in figures}


def _remarks(found: "Comparison") -> Iterator[str]:
    """Yield whose bound is another, which figures are means, and which methods failed and why."""
    yield from (f"{row.method}: {row.meaning}" for row in found.rows if row.meaning)
    yield from (f"{mark} among {plans_with(scope)}" for scope, mark in _marks(found).items())
    yield from _other_bounds(found)
    for row in found.rows:
        result = found.results.get(row.method.partition(" ")[0])
        if result is not None and result.solver_bound is not None:
            value = shown.judged(result.solver_bound, found.problem, result.objective)
            yield f"{row.method}: tighter bound {value} ({reported_by(result.solver_bound_by)})"
        if result is not None and result.violations:
            first = violations_of(result)[0]
            cause = first.code.replace("-", " ")
            yield f"{row.method} violates `{first.constraint}`: {cause} ({first.where})"
        if row.message is not None:
            yield f"{row.method} did not run: {show.plain(row.message)}"
    drawn = [x.method for x in found.rows if any(name.endswith("_draws") for name in x.metrics)]
    if drawn:
        text = "mean [5th to 95th percentile] over random samples"
        yield f"{', '.join(drawn)}: {text}; values without brackets may be those of one sample"


def _other_bounds(found: "Comparison") -> Iterator[str]:
    """Yield which plans another bound is valid for, methods of the same bound together."""
    methods: dict[str, list[str]] = {}
    for row in found.rows:
        if row.objective is not None and row.best_bound != found.bound:
            bound = shown.judged(row.best_bound, found.problem, row.objective)
            common = shown.judged(found.bound, found.problem, row.objective)
            if found.bound_scope or bound != common:
                methods.setdefault(bound, []).append(row.method)
    for bound, names in methods.items():
        whose, it = ("its plan is", "it") if len(names) == 1 else ("their plans are", "them")
        if found.bound_scope is None:
            yield f"{', '.join(names)}: status and ratio use the bound for such plans, {bound}"
            continue
        text = f"{whose} not among the {plans_with(found.bound_scope)}"
        yield f"{', '.join(names)}: {text}; the best bound on {it} is {bound}"
