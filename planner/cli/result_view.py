"""A result as text: the headline, its warnings, the plan, and the proof."""

import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from planner.cli import show
from planner.results import shown
from planner.results.instance import known_instance
from planner.results.plan_table import LONGEST, cells, plan_table
from planner.results.proof import bounds
from planner.results.wording import STOPS, status_words

if TYPE_CHECKING:
    from planner.models.base.evaluation import Reason, Violation
    from planner.results.result import Result

MOST_ROWS = 20
"""Rows of violations and reasons that are shown; `--json` gives them all."""
PLAN_ROWS = 10
"""Rows of the plan that are shown; `planner export table` writes them all."""
SOME = "rows=100000"

_CLUSTER = re.compile(r"(?<=node of )(`[^`]+`)|clusters\[\d+\](?=\.gpu\.link_bandwidth)")
"""What differs between the warnings about the GPU links of several clusters."""
_COLOURS = {"optimal": "green", "feasible": "green", "unknown": "yellow"}


def result(found: "Result", *, file: Path | None = None, all_metrics: bool = False) -> None:
    """Write a result to stdout: headline, warnings, plan, metrics, and then the proof.

    `file` is where the result was saved. With `all_metrics` every metric replaces the plan.
    """
    colour = _COLOURS.get(found.status, "red")
    if found.warnings and colour == "green":
        colour = "yellow"
    show.wrapped(found.headline, colour=colour)
    warnings(found.warnings)
    violations(found.problem, found.violations)
    reasons(found.why)
    is_summarised = _training(found)
    if found.has_plan and not all_metrics:
        _plan(found, file)
    listed = () if is_summarised and not all_metrics else shown.metrics(found, every=all_metrics)
    if metrics := [*_later(found), *listed, *_spreads(found)]:
        show.line()
        show.facts(metrics)
    show.line()
    status = status_words(found.status, found.bound_scope)
    show.wrapped(f"{found.instance.name}: {status}", indent=2)
    show.facts([*_proof(found), *_run(found)])


def warnings(found: Sequence[object]) -> None:
    """Write warnings, one paragraph each; they belong directly under a headline."""
    alike: dict[str, list[str]] = {}
    for text in map(str, found):
        alike.setdefault(_CLUSTER.sub("", text), []).append(text)
    for first, *others in alike.values():
        names = ", ".join(name for text in others for name in _CLUSTER.findall(text) if name)
        show.wrapped(first + f" The same holds for {names}." * bool(names), "warning: ", indent=2)


def violations(
    problem: str | None, found: "Sequence[Violation]", title: str = "Violations:"
) -> None:
    """Write what is broken, one line each, after an empty line."""
    rows = [
        f"[{x.code}] {x.constraint}: {x.where}{shown.excess(problem, x, ' ({})')}" for x in found
    ]
    _rows(title, rows)


def reasons(found: "Sequence[Reason]") -> None:
    """Write why there is no plan, one line each, after an empty line."""
    rows = [f"[{one.code}] {one.constraint}, {one.where}: {one.message}" for one in found]
    _rows("Why:", rows)


def binding(found: "Sequence[Reason]") -> None:
    """Write what binds a plan, one line each, after an empty line."""
    # Metrics are no field that anybody can change.
    fields = (
        "" if one.constraint.startswith("metrics.") else f"{one.constraint}, " for one in found
    )
    rows = [f"{field}{one.where}: {one.message}" for field, one in zip(fields, found, strict=True)]
    _rows("Bottlenecks:", rows)


def _training(found: "Result") -> bool:
    """Write the question and the key metrics of a training summary; return whether there is one."""
    if found.problem != "heterogeneous_training":
        return False
    from planner.api.training import key_metrics, text, words

    if (instance := key_metrics.summarised_instance(found)) is None:
        return False
    iteration = key_metrics.shown_iteration(found, instance.view)
    question = words.under("job", words.head_lines(instance, iteration))
    show.line()
    show.facts([*question, *text.metric_rows(key_metrics.key_metrics(found, iteration))])
    return True


def _proof(found: "Result") -> Iterator[tuple[str, str]]:
    """Yield the first objective, the bounds on it, and the gap."""
    first = found.objective
    if first is not None:
        yield (
            shown.label_in(found.problem, first.name),
            shown.predicted(first, found.problem, found.metrics),
        )
        if found.bound is None:
            yield "bound", "none known"
    yield from show.under("bound", [f"{each.value} ({each.source})" for each in bounds(found)])
    if found.gap is not None:
        yield "gap", shown.percent(found.gap)


def _later(found: "Result") -> Iterator[tuple[str, str]]:
    """Yield what the plan reaches in the objectives after the first."""
    for objective in found.objectives[1:]:
        unit = shown.objective_unit(found.problem, objective)
        text = shown.quantity(objective.value, unit)
        if objective.bound is not None:
            text += f" (bound {shown.quantity(objective.bound, unit)})"
        yield shown.label_in(found.problem, objective.name), text


def _spreads(found: "Result") -> Iterator[tuple[str, str]]:
    """Yield the statistics of stochastic baselines."""
    for method, baseline in found.baselines.items():
        for name, text in spreads(baseline.metrics).items():
            yield f"{method} {shown.label_in(found.problem, name)}", text


def _plan(found: "Result", file: Path | None) -> None:
    """Write the first rows of the plan, and how to see the others."""
    table = plan_table(found)
    if not len(table):
        return
    # No table ends with a line that says that one row is missing.
    head = table.head(PLAN_ROWS if len(table) > PLAN_ROWS + 2 else PLAN_ROWS + 2)
    headings, rows, numeric = cells(head)
    show.line()
    columns = len(headings) - len(show.table(headings, rows, right=numeric))
    missing = []
    if len(head) < len(table):
        missing.append(f"{len(head)} of {len(table):,} {table.entity}")
    if columns < len(headings):
        missing.append(f"{columns} of {len(headings)} columns")
    if table.unlisted:
        show.wrapped(f"{table.unlisted}.")
    if not missing:
        return
    # Rules may stand for billions of rows, of which some have to do.
    which, some = ("all", []) if len(table) <= LONGEST else ("more", ["--option", SOME])
    show.line(f"... {', '.join(missing)}{'' if file is None else f'; {which} of them:'}")
    if file is not None:
        show.line(show.command("export", "table", file, "-o", "plan.csv", *some))


def _run(found: "Result") -> Iterator[tuple[str, str]]:
    """Yield how the result came about; notes on the instance went to stderr when it was read."""
    yield "method", found.method
    if found.stopped_by is not None:
        yield "stopped by", STOPS.get(found.stopped_by, found.stopped_by)
    yield "verified", "yes" if found.verified else "no"
    yield "time", _times(found)
    instance = known_instance(found)
    printed = () if instance is None else instance.origin.notes
    yield from show.under("notes", [note for note in found.provenance.notes if note not in printed])


def _times(found: "Result") -> str:
    timing = found.provenance.timing
    parts = {"load": timing.load, "solve": timing.solve, "verify": timing.evaluate}
    known = {name: seconds for name, seconds in parts.items() if seconds is not None}
    return ", ".join(f"{name} {seconds:.3f} s" for name, seconds in known.items()) or shown.UNKNOWN


def spreads(metrics: Mapping[str, Any]) -> dict[str, str]:
    """Return the statistics among the metrics of a stochastic method, by name, in words."""
    return {
        name: (
            f"mean {shown.metric(mean)}, p5 {shown.metric(metrics[f'{name}_p5'])}, "
            f"p95 {shown.metric(metrics[f'{name}_p95'])} over {metrics[f'{name}_draws']} draws"
        )
        for name, mean in metrics.items()
        if f"{name}_draws" in metrics
    }


def _rows(title: str, rows: Sequence[str]) -> None:
    if not rows:
        return
    show.line()
    show.line(title)
    for row in rows[:MOST_ROWS]:
        show.wrapped(row, "  ", indent=4)
    if len(rows) > MOST_ROWS:
        show.line(f"  ... and {len(rows) - MOST_ROWS} more; --json lists all")
