"""What the page shows of a result: its explanation, metrics, plan and editable fields."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, cast

from planner.api.advice import skip_advice
from planner.api.answer import answer_of
from planner.api.explain import explain, rule_texts
from planner.catalog import get
from planner.formats.applicable import main_export
from planner.loading import override
from planner.loading.changes.written import unabridged
from planner.models.base.errors import PlannerError
from planner.models.base.measures import Measure
from planner.results import shown
from planner.results.comparison_values import comparison_of
from planner.results.instance import instance_of
from planner.results.notes import NoteKind
from planner.results.outdated import below_banner, why_outdated
from planner.results.plan_table import cells, plan_table
from planner.results.result import Result
from planner.service.bodies import (
    ComparedFigure,
    ShownFigure,
    SolveBody,
    Table,
    View,
)
from planner.service.fields import settings_of
from planner.service.sent_files import document_of
from planner.service.solves import Solved

if TYPE_CHECKING:
    from planner.models.heterogeneous_training.instance import HeterogeneousTraining

PLAN_ROWS = 100
"""The most rows of a plan that the page shows."""


def view(solved: Solved, with_advice: bool = True) -> View:
    """Return all that the page shows of a finished solve, given its stored request and result."""
    result = solved.result()
    if not with_advice:
        skip_advice(result)
    explanation = explain(result)

    # The bound is formatted like the objective, in its unit and to its precision.
    bound = None
    if result.bound is not None:
        bound = shown.judged(result.bound, result.problem, result.objective, result.metrics)

    # The time that is shown covers the search and the evaluation of its plan.
    timing = result.provenance.timing
    seconds = timing.solve
    if seconds:
        seconds += timing.evaluate or 0.0

    # The export that is offered first, with its options and the exports that go with it.
    main = main_export(result)
    return View(
        explanation=explanation,
        verified=result.verified,
        # A bound or an infeasibility is taken on trust if only the solver reports it.
        on_trust=result.bound_source == "solver" or (result.is_infeasible and not result.verified),
        missed_requirement=get(result.problem).missed_requirement(result.warnings),
        method=result.method,
        seconds=seconds,
        notes=result.provenance.notes,
        assumptions=_assumptions(result),
        constraints=tuple(rule_texts(result, instance_of(result))),
        bound=bound,
        bound_scope=result.bound_scope,
        gap=None if result.gap is None else shown.percent(result.gap),
        figures=list(_objectives_and_metrics(result)),
        compared=list(_compared(result)),
        conditions=result.performance.conditions if result.performance else (),
        plan=_plan_table(result),
        fields=settings_of(instance_of(result), _written(result, solved.body)),
        sidecars=list(result.instance.sidecars),  # The data files that the instance refers to.
        answer=answer_of(below_banner(result)),
        export=(main.format, main.file, main.is_example) if main and not main.options else None,
        companion_exports=dict(main.companions) if main else {},
        outdated=why_outdated(result),
    )


def _written(result: Result, body: SolveBody) -> dict[str, Any]:
    """Return the instance as the user wrote it, with the request's changes applied."""
    # A result holds this too, except for bulky fields, which `unabridged` restores from `data`.
    if result.instance.written is not None:
        return unabridged(result.instance.written, result.instance.data)

    # Results of earlier versions lack it, so use the request.
    return override(document_of(body.instance, body.file_name, body.files).data, body.changes)


def _assumptions(result: Result) -> tuple[str, ...]:
    """Return what `planner train` prints as assumed, unless the notes of the result have it."""
    is_noted = NoteKind.ASSUMPTION in map(NoteKind.of, result.provenance.notes)
    if result.problem != "heterogeneous_training" or is_noted:
        return ()
    from planner.api.training.question import assumptions_if_trainable

    instance = cast("HeterogeneousTraining", instance_of(result))
    return assumptions_if_trainable(instance)


def _compared(result: Result) -> Iterator[ComparedFigure]:
    """Yield the figures by which the page compares two results; none without a feasible plan."""
    table = comparison_of(result)
    if table is None:
        return

    for figure in table.figures:
        yield ComparedFigure(
            name=figure.name,
            label=table.headings.get(figure.name, figure.label),
            text=shown.figure_text(result.problem, figure, figure.value),
            value=figure.value,
            unit="1" if figure.is_share else figure.unit,
            sense=figure.sense if figure is table.figures[0] else None,
        )
    if result.problem == "heterogeneous_training":
        yield from _duration_and_cost(result)


def _duration_and_cost(result: Result) -> Iterator[ComparedFigure]:
    """Yield what a whole training run takes, where that is known."""
    from planner.api.training.summary import key_metrics, words

    if result.metrics.get("duration") is not None:
        _, text = key_metrics.duration_words(result)
        seconds = words.figure(result, "duration")
        yield ComparedFigure(name="duration", label="duration", text=text, value=seconds, unit="s")

    labels = {"cost": "cost of the run", "cost_per_billion_tokens": "cost per 1B tokens"}
    for name, label in labels.items():
        if result.metrics.get(name) is not None:
            cost = words.figure(result, name)
            text = words.rounded(result, cost)
            yield ComparedFigure(name=name, label=label, text=text, value=cost, unit="1")


def _objectives_and_metrics(result: Result) -> Iterator[ShownFigure]:
    """Yield the objectives, then the other metrics, that have a value."""
    # A measure describes a metric: its meaning, its unit, and whether it is a main one.
    measures = shown.measures_of(result.problem)
    instance = instance_of(result)
    objectives = {objective.name: objective for objective in result.objectives}

    for name in dict.fromkeys((*objectives, *result.metrics)):
        objective = objectives.get(name)
        measure = measures.get(name, Measure(meaning=""))
        value = objective.value if objective else result.metrics[name]
        if value is None:
            continue

        text = ""
        if objective:
            # The metrics hold the expected prediction error of the first objective only.
            is_first = objective == result.objectives[0]
            text = shown.predicted(objective, result.problem, result.metrics if is_first else {})

        # Flags are not quantities to compare, and nor are numbers that stand for `measure.names`.
        is_quantity = not isinstance(value, bool) and measure.names is None
        yield ShownFigure(
            name=name,
            label=shown.label(name, measure),
            meaning=measure.meaning,
            text=text or shown.metric(value, measure, instance),
            value=value if is_quantity and isinstance(value, int | float) else None,
            sense=objective.sense if objective else None,
            is_main=objective is not None or measure.is_main,
        )


def _plan_table(result: Result) -> Table | None:
    """Return the first rows of the plan, or `None` if the result has no such table."""
    try:
        table = plan_table(result)
    except PlannerError:
        return None
    head, rows, _ = cells(table.head(PLAN_ROWS))

    notes = []
    if len(table) > PLAN_ROWS:
        notes.append(
            f"The first {PLAN_ROWS} of {len(table):,} rows; the export `table` has them all."
        )
    if table.unlisted:  # A sentence on what the table leaves out.
        notes.append(f"{table.unlisted}.")
    return Table(head=head, rows=rows, note=" ".join(notes))
