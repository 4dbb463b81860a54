"""`size`: the cheapest cluster that trains a model by a deadline, found by doubling and bisection.

The user gives ranges such as `H100:8..256`. A size is a GPU type with a number of GPUs, and the
doublings of that range are the sizes with 8, 16, ..., 256 GPUs. The search runs a study with one
case per size, starting with the doublings. After each run it adds further sizes to try (probes):

- the midpoint between a size that misses the deadline and a larger one that meets it;
- sizes that divide the global batch;
- for a size whose plan leaves nodes unused, the same size without those nodes.

It ends when there is no new probe. All runs share one store, so each size is solved only once.
"""

import math
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from typing import Any

from planner.api.limits import read_seconds
from planner.api.request import AUTO
from planner.api.training.purchase import Purchase, purchase, study_text
from planner.api.training.question import ModelSource
from planner.loading.documents.document import from_data
from planner.loading.output import write_file
from planner.loading.shared.gpus import Gpus
from planner.loading.validation.notes import without_notes
from planner.studies.presentation.decision import Decision
from planner.studies.presentation.table import CaseTable
from planner.studies.presentation.training import idle_gpus
from planner.studies.run import StudyRun
from planner.studies.running.schedule import Tally
from planner.studies.storage.store import Store
from planner.studies.study import Study

STEPS = 16
"""Grid steps of the bisection between two doublings; fewer if a step would be under one node."""


@dataclass(frozen=True, slots=True)
class Sizing:
    """The answer of `size`; `print` shows the decision and the table."""

    run: StudyRun
    """The study, with a case for each size."""
    gpus: str | None
    """The chosen size, as `train` takes it; `None` if no size meets the deadline."""
    command: str | None
    """The `planner train` command that gives its plan."""
    study_text: str = field(repr=False)
    """A study file with the same cases."""
    stopped_by: str | None = None
    """`time` or `interrupt`, if not all sizes were tried."""

    def __str__(self) -> str:
        return "\n\n".join(filter(None, [str(self.run), self.command]))

    def report(self, path: str | Path | None = None) -> str:
        """Return the report as one page of HTML; with a `path`, write it too."""
        from planner.studies.presentation.report import study_report

        text = study_report(self.run.answer, self.command or "")
        if path is not None:
            write_file(Path(path), text)
        return text


def size(
    model: ModelSource,
    gpus: str,
    *,
    deadline: str | None = None,
    method: str = AUTO,
    time_limit: float | str | None = None,
    gap: float | str | None = None,
    workers: int | None = None,
    progress: Callable[[Tally], None] | None = None,
    **job: Any,
) -> Sizing:
    """Find the cheapest GPUs that train a model by a deadline.

    Parameters
    ----------
    model, method, gap
        As for `train`.
    gpus
        Alternatives, as in `"H100:8..256,H200:8..256"`.
    deadline
        As in `"30 d"`. Without it, the choice is the fastest size within 5 % of the lowest cost.
    time_limit
        For all sizes together.
    workers, progress
        As for `Study.run`.
    **job
        `batch`, `sequence`, `tokens`, `price`, `precision`, `framework`, `lora`, `qlora`,
        `optimizer`, `cluster`, `measurements` and `overrides`, as for `train`. Without `price`,
        GPU-hours stand for the cost; without `tokens`, the values are those of a billion tokens.

    Raises
    ------
    InputError
        For errors in the arguments or in the files that they name.

    """
    end = None if time_limit is None else time.monotonic() + read_seconds(str(time_limit))
    asked = purchase(model, gpus, deadline=deadline, **job)
    store = Store(None)  # In memory.

    def fields_of(sizes: Sequence[Gpus]) -> dict[str, Any]:
        fields: dict[str, Any] = asked.study(sizes) | {"methods": [method]}
        if gap is not None:
            fields["limits"] = {"gap": gap}
        return fields

    def study_of(fields: dict[str, Any]) -> Study:
        with without_notes():
            return Study(from_data(fields), memory=store)

    def solve(sizes: Sequence[Gpus]) -> StudyRun:
        fields = fields_of(sizes)
        if end is not None:
            seconds_left = max(end - time.monotonic(), 1e-3)  # A time limit must be positive.
            fields.setdefault("limits", {})["total_time"] = seconds_left
        return study_of(fields).run(workers, progress=progress)

    shown_sizes, chosen, stopped_by = search_sizes(asked, solve)
    final_fields = fields_of(shown_sizes)

    train_options = []
    if method != AUTO:
        train_options += ["--method", method]
    if gap is not None:
        train_options += ["--gap", str(gap)]
    return Sizing(
        run=study_of(final_fields).results(),
        gpus=None if chosen is None else str(chosen),
        command=None if chosen is None else asked.command(chosen, train_options),
        study_text=study_text(final_fields),
        stopped_by=stopped_by,
    )


def search_sizes(
    asked: Purchase, solve: Callable[[Sequence[Gpus]], StudyRun]
) -> tuple[list[Gpus], Gpus | None, str | None]:
    """Return the sizes to show, the chosen one, and what stopped the search early.

    `asked.ranges` has the list of doublings for each of the user's ranges, and `asked.sizes` all
    these sizes in one list. `solve` runs a study in which case number i has the i-th of the given
    sizes. The study's `decision` ranks the case numbers, and has the best as `chosen`.
    """
    sizes = asked.sizes
    while True:
        run = solve(sizes)
        assert run.decision is not None
        stopped_by = run.tally.stopped_by if run.tally else None
        probes, notable = _probes_and_notable_sizes(asked, sizes, run.decision)
        if stopped_by or not probes:
            break
        sizes = sorted({*sizes, *probes}, key=lambda gpus: (gpus.name, gpus.per_node, gpus.number))

    chosen = None if run.decision.chosen is None else sizes[run.decision.chosen]
    return [gpus for gpus in sizes if gpus in notable], chosen, stopped_by


def _probes_and_notable_sizes(
    asked: Purchase, tried: Sequence[Gpus], decision: Decision
) -> tuple[set[Gpus], set[Gpus]]:
    """Return the sizes to try next, and the *notable* ones, which the final table shows."""
    probes: set[Gpus] = set()
    notable = set(asked.sizes)
    if asked.deadline:
        # The deadline is met as predicted by the `eligible` cases, and even at the slow end of the
        # likely range by the `safe` ones. The search refines both answers.
        for cases in (decision.eligible, decision.safe):
            in_time = [tried[case] for case in cases]  # The best choice is first.
            notable.update(_first_of_each_range(asked, in_time))
            probes.update(_batch_divisors(asked, in_time))
            for grid in _bisection_grids(asked, in_time):
                smallest_in_time, midpoint = _bisect(grid, tried, in_time)
                notable.add(smallest_in_time)
                if midpoint is not None:
                    probes.add(midpoint)

    # A case's cost covers only the nodes that its plan uses, so it is too low for a size with
    # unused nodes. Probe the *trimmed* size without them, and show that instead once it is tried.
    trimmed = dict(_without_unused_nodes(asked, tried, decision.cases))
    probes.update(trimmed.values())
    replacement = {gpus: smaller for gpus, smaller in trimmed.items() if smaller in tried}
    notable = {replacement.get(gpus, gpus) for gpus in notable}

    if decision.chosen is not None:
        notable.add(tried[decision.chosen])
    return probes - set(tried), notable


def _bisect(
    grid: Sequence[Gpus], tried: Collection[Gpus], in_time: Collection[Gpus]
) -> tuple[Gpus, Gpus | None]:
    """Return the smallest size of a grid that is known to be in time, and the next size to try.

    The grid ascends from a late size to one that is in time. The next size is `None` once a late
    size and one in time are neighbours. Bisection is valid because GPUs may idle, so that more of
    them are never slower.
    """
    high = next(index for index, gpus in enumerate(grid) if gpus in in_time)
    low = max(index for index in range(high) if grid[index] in tried)  # The largest late size.
    midpoint = grid[(low + high) // 2] if high - low > 1 else None
    return grid[high], midpoint


def _first_of_each_range(asked: Purchase, sizes: Sequence[Gpus]) -> Iterator[Gpus]:
    """Yield, for each range, the first of `sizes` that lies in it."""
    for doublings in asked.ranges:
        in_range = [gpus for gpus in sizes if _is_within(gpus, doublings)]
        if in_range:
            yield in_range[0]


def _batch_divisors(asked: Purchase, in_time: Collection[Gpus]) -> Iterator[Gpus]:
    """Yield the sizes that divide the batch, up to twice the smallest that meets the deadline.

    They need no idle GPU and no further parallelism, so they can cost less than a smaller size.
    """
    with without_notes():
        batch = asked.question.instance().view.training.global_batch

    for doublings in asked.ranges:
        gpu_counts = [gpus.number for gpus in in_time if _is_within(gpus, doublings)]
        if not gpu_counts:
            continue
        fewest = min(gpu_counts)
        largest = doublings[-1]
        for count in range(fewest, min(2 * fewest, largest.number)):
            if batch % count == 0 and count % largest.per_node == 0:
                yield largest._replace(number=count)


def _without_unused_nodes(
    asked: Purchase, sizes: Sequence[Gpus], table: CaseTable
) -> Iterator[tuple[Gpus, Gpus]]:
    """Yield each size whose plan leaves nodes unused, paired with the size without these nodes.

    A pair is left out if the smaller size lies in none of the user's ranges.
    """
    for gpus, entry in zip(sizes, table, strict=True):
        used_nodes = math.ceil((gpus.number - idle_gpus(entry)) / gpus.per_node)
        trimmed = gpus._replace(number=used_nodes * gpus.per_node)
        if trimmed.number >= gpus.number:
            continue
        if any(_is_within(trimmed, doublings) for doublings in asked.ranges):
            yield gpus, trimmed


def _is_within(gpus: Gpus, doublings: Sequence[Gpus]) -> bool:
    """Return whether a size lies in the range that has these doublings."""
    low, high = doublings[0], doublings[-1]
    is_same_kind = (gpus.name, gpus.per_node) == (low.name, low.per_node)
    return is_same_kind and low.number <= gpus.number <= high.number


def _bisection_grids(asked: Purchase, in_time: Collection[Gpus]) -> Iterator[list[Gpus]]:
    """Yield the sizes from each doubling that misses the deadline to the next, if that meets it.

    For 32 and 64 GPUs in nodes of 8, the grid has 32, 40, 48, 56 and 64 GPUs.
    """
    for doublings in asked.ranges:
        for low, high in pairwise(doublings):
            if low in in_time or high not in in_time:
                continue

            step = _grid_step(low)
            next_multiple = (low.number // step + 1) * step
            counts = range(next_multiple, high.number, step)
            yield [low, *(low._replace(number=count) for count in counts), high]


def _grid_step(low: Gpus) -> int:
    """Return the GPUs per step that lead from a size to its double in about `STEPS` steps."""
    nodes = low.number // low.per_node
    if not nodes:
        return 1  # Sizes below one node grow by single GPUs.
    nodes_per_step = max(nodes // STEPS, 1)
    return low.per_node * nodes_per_step
