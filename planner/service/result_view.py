"""What the page shows of a result: its explanation, metrics, plan and editable fields."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, cast

from planner.api.answer import answer_of
from planner.api.explain import explain
from planner.api.training.narrowed import is_narrowed
from planner.formats.applicable import main_export
from planner.loading import override
from planner.loading.changes.written import unabridged
from planner.models.base.errors import PlannerError
from planner.models.base.measures import Measure
from planner.results import shown
from planner.results.instance import instance_of
from planner.results.messages import is_outdated
from planner.results.plan_table import cells, plan_table
from planner.results.result import Result
from planner.service.bodies import (
    ShownFigure,
    SolveBody,
    Table,
    View,
)
from planner.service.fields import settings_of
from planner.service.intake import load
from planner.service.sent_files import document_of
from planner.service.solves import Solved

if TYPE_CHECKING:
    from planner.models.heterogeneous_training.instance import HeterogeneousTraining

PLAN_ROWS = 100


def view(solved: Solved) -> View:
    """Return a result in words."""
    result = solved.result()
    explanation = explain(result)
    # The plan of an earlier version may no longer verify; it is then not shown.
    plan_holds = not is_outdated(explanation.warnings)

    # `planner train` may narrow an instance to the layout of its plan. The user edits the original.
    body = solved.body
    if is_narrowed(result):
        editable, _ = load(body)
    else:
        editable = instance_of(result)

    bound = None
    if result.bound is not None:
        bound = shown.judged(result.bound, result.problem, result.objective, result.metrics)

    timing = result.provenance.timing
    seconds = timing.solve
    if seconds:
        seconds += timing.evaluate or 0.0

    main = main_export(result)
    return View(
        explanation=explanation,
        verified=result.verified and plan_holds,
        on_trust=result.bound_source == "solver" or (result.is_infeasible and not result.verified),
        method=result.method,
        seconds=seconds,
        notes=result.provenance.notes,
        assumptions=_assumptions(result),
        bound=bound,
        bound_scope=result.bound_scope,
        gap=None if result.gap is None else shown.percent(result.gap),
        figures=list(_objectives_and_metrics(result)),
        plan=_plan_table(result) if plan_holds else None,
        fields=settings_of(editable, _written(result, body)),
        sidecars=list(result.instance.sidecars),
        answer=answer_of(result),
        export=(main.format, main.file, main.is_example) if main else None,
        export_options=dict(main.options) if main else {},
        companion_exports=dict(main.companions) if main else {},
    )


def _written(result: Result, body: SolveBody) -> dict[str, Any]:
    """Return what the user wrote, with the changes; an older or narrowed result lacks it."""
    if result.instance.written is not None and not is_narrowed(result):
        return unabridged(result.instance.written, result.instance.data)

    return override(document_of(body.instance, body.file_name, body.files).data, body.changes)


def _assumptions(result: Result) -> tuple[str, ...]:
    """Return what `planner train` prints as assumed, unless the notes of the result have it."""
    is_noted = any(note.startswith("Assumed: ") for note in result.provenance.notes)
    if result.problem != "heterogeneous_training" or is_noted:
        return ()
    from planner.api.training.question import assumptions_if_trainable

    instance = cast("HeterogeneousTraining", instance_of(result))
    return assumptions_if_trainable(instance)


def _objectives_and_metrics(result: Result) -> Iterator[ShownFigure]:
    """Yield the objectives, then the other metrics, that have a value."""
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

        # Flags, and numbers that stand for names, are not quantities to compare.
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
    if table.unlisted:
        notes.append(table.unlisted)
    return Table(head=head, rows=rows, note=" ".join(notes))
