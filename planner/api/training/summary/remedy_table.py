"""The remedies of a training summary, as a table and as notes.

A *remedy* is a change of the job or of its GPUs, with the verified plan after it. If the job has a
plan, its remedies make it faster or give it a launch file. Otherwise they make it fit. A result's
`value` is its step time in seconds, and `figure` reads one of its metrics.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, cast

from planner.api.training.job_overrides import job_overrides
from planner.api.training.pins import without_pins
from planner.api.training.summary.key_metrics import (
    run_metrics,
)
from planner.api.training.summary.words import (
    GIB,
    figure,
    host_memory,
    layout_words,
    tokens_per_second,
)
from planner.loading.changes.written import for_result
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.results import shown
from planner.results.instance import instance_of
from planner.results.notes import NoteKind
from planner.results.outline import Section

if TYPE_CHECKING:
    from planner.api.training.summary.records import Remedy, TrainingSummary

_LONGEST_LABEL = 46
"""The most characters of a label that still fit beside the numbers in its row."""


def remedy_table(summary: TrainingSummary) -> Section:
    """Return each change with its speed, memory, layout and command."""
    seconds = summary.result.value  # `None` if the job has no plan.
    remedies = summary.remedies

    head: tuple[str, ...]
    if summary.launch_refusal:
        title = "Alternatives"
        head = ("with", "tokens/s", "speed", "GiB/GPU")
    elif seconds:
        title = "Changes that make it faster"
        head = ("faster with", "tokens/s", "speed", "GiB/GPU")
    else:
        title = "Changes that make it fit"
        head = (NoteKind.FITTING_CHANGE.value.lower(), "tokens/s", "GiB/GPU")

    written = for_result(instance_of(summary.result))
    has_footnote = any(remedy.changes_training for remedy in remedies)
    return Section(
        title,
        head,
        [_row(remedy, seconds) for remedy in remedies],
        note="* changes the training result" if has_footnote else "",
        details=["; ".join(_details(remedy, written)) for remedy in remedies],
        commands=[remedy.command for remedy in remedies],
    )


def remedy_notes(summary: TrainingSummary) -> Iterator[str]:
    """Yield each row of `remedy_table` as a sentence."""
    table = remedy_table(summary)
    label_heading, *value_headings = table.head
    for remedy, row, details in zip(summary.remedies, table.rows, table.details, strict=True):
        change = _short_label(remedy)
        if remedy.changes_training:
            change += " (changes the training result)"

        _, *cells = row
        values = [f"{name} {cell}" for name, cell in zip(value_headings, cells, strict=True)]
        note = f"{label_heading.capitalize()} {change}: {', '.join(values)}; {details.rstrip('.')}."
        if remedy.command:
            note += f" Command: {remedy.command}"
        yield note


def _row(remedy: Remedy, seconds: float | None) -> tuple[str, ...]:
    """Return the cells of a remedy; `seconds` is the step time without it."""
    result = remedy.result
    label = _short_label(remedy)
    if remedy.changes_training:
        label += " *"

    cells = [label, tokens_per_second(result)]
    if seconds and result.value:
        cells.append(f"{100 * (seconds / result.value - 1):+.0f} %")
    cells.append(f"{figure(result, 'peak_memory') / GIB:.1f}")
    return tuple(cells)


def _short_label(remedy: Remedy) -> str:
    """Return a label that fits into its row; only a combination of changes has a longer one."""
    return remedy.label if len(remedy.label) <= _LONGEST_LABEL else "combined"


def _details(remedy: Remedy, written: Mapping[str, Any]) -> Iterator[str]:
    """Yield the phrases that stand below the row of a remedy; `written` is the user's input."""
    result = remedy.result
    view = cast("HeterogeneousTraining", instance_of(result)).view
    if _short_label(remedy) != remedy.label:
        yield remedy.label

    if remedy.unpinned:
        yield without_pins(remedy.unpinned)
    if remedy.adds_gpus:
        has_several_nodes = sum(pool.nodes for pool in view.clusters) > 1
        yield "the fewest found in whole nodes" if has_several_nodes else "the fewest found"
    yield layout_words(view, cast("PipelinePlan", result.plan))

    # The true step time likely lies between `low` and `high` times the predicted one. The
    # throughput is therefore between 1 / high and 1 / low times the predicted one.
    if likely := shown.time_range(result.metrics):
        lowest_rate = tokens_per_second(result, 1 / likely.high)
        highest_rate = tokens_per_second(result, 1 / likely.low)
        yield f"likely {lowest_rate} to {highest_rate} tokens/s"
    if view.run_tokens:  # The length of the whole training run is known.
        yield from (f"{metric.label} {metric.value}" for metric in run_metrics(result))
    if result.metrics.get("host_memory"):
        yield f"needs {host_memory(result)}"

    # There is no command if the model or the cluster was given as a Python object.
    if remedy.job and remedy.command is None:
        overrides = job_overrides(written, remedy.job).items()
        yield "set " + ", ".join(f"`{path}={json.dumps(value)}`" for path, value in overrides)
    if remedy.launch_refusal:  # Why no launch file can be written for this plan.
        yield remedy.launch_refusal
