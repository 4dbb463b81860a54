"""Time of the default `compare` against a limit of 10 s, and of `source-ports` against `qp-table`.

The comparisons take the first pair of each problem's questions from [real_size](real_size.md).
Their ratio is that of wall-clock times, since the limits are. The exports are of one all-to-all
with a failed link, and their ratio is that of CPU times. Each ratio should be at most 2.5.

Each time is one run of the command in a new process, including its start and its workers.

## Running it

`--quick` runs only the small questions, and a smaller export. `PROBLEMS` selects rows by the first
word of their names, such as `experts,export`.
"""

import json
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from benchmarks.subjects.general.real_size import Question, is_selected, questions
from benchmarks.support.command import Process, run_in
from benchmarks.support.formatting import number, table
from benchmarks.support.hashing import cluster

TARGET = 2.5


class Times(NamedTuple):
    """The seconds of a command, and of the one with which it is compared."""

    name: str
    seconds: float
    reference_seconds: float

    @property
    def ratio(self) -> float:
        """The time as a multiple of the reference."""
        return self.seconds / self.reference_seconds

    def cells(self) -> tuple[str, ...]:
        """Return its row of a table."""
        return self.name, number(self.seconds), number(self.reference_seconds), number(self.ratio)


def report(*, quick: bool, repeats: int) -> str:
    """Return one table of the comparisons, and one of the export."""
    comparisons = [time_comparison(question) for question in selected_questions(quick=quick)]
    exports = [time_export(nodes=12 if quick else 52)] if is_selected("export") else []
    return summary(comparisons, exports)


def summary(comparisons: list[Times], exports: list[Times]) -> str:
    """Return the finding and the tables that have rows."""
    ratios = [times.ratio for times in (*comparisons, *exports)]
    met = sum(ratio <= TARGET for ratio in ratios)
    parts = [
        f"{met} of {len(ratios)} ratios are at most {TARGET}; the highest is {number(max(ratios))}."
    ]

    for columns, rows in (
        (("question", "default, s", "with --time-limit 10, s", "ratio"), comparisons),
        (("plan", "source-ports, CPU s", "qp-table, CPU s", "ratio"), exports),
    ):
        if rows:
            parts.append(table(columns, [times.cells() for times in rows]))
    return "\n\n".join(parts)


def selected_questions(*, quick: bool) -> Iterator[Question]:
    """Yield the small and the real size of each selected problem's first question."""
    seen = set()
    for small, real in questions():
        if small.problem not in seen and is_selected(small.problem):
            seen.add(small.problem)
            yield from (small,) if quick else (small, real)


def time_comparison(question: Question) -> Times:
    """Run `compare` with a time limit, which also writes the bytecode, and then without one."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        if question.data is None:  # The question is a command, which can write its instance.
            _run(
                folder,
                f"{question.arguments} --time-limit 1 --save-instance instance.yaml",
                check=False,
            )
        else:
            (folder / "instance.yaml").write_text(json.dumps(question.data))

        limited = _run(folder, "compare instance.yaml --time-limit 10")
        default = _run(folder, "compare instance.yaml")
    return Times(question.name, default.wall_seconds, limited.wall_seconds)


def time_export(nodes: int) -> Times:
    """Solve an all-to-all with four nodes per leaf, and export its plan in both formats."""
    all_to_all = {"operation": "all_to_all", "size": "1 GB"}
    data = {
        "problem": "flow_splitting",
        "cluster": cluster(nodes, leaves=nodes // 4, spines=8, failed_links=[["leaf1", "spine2"]]),
        "workload": {"collective": all_to_all, "routes": "per_target"},
    }
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "instance.json").write_text(json.dumps(data))
        _run(folder, "solve instance.json -o result.json")

        queue_pairs = _run(folder, "export qp-table result.json -o queue_pairs.csv")
        ports = _run(folder, "export source-ports result.json -o ports.csv")
    return Times(
        f"export: all-to-all of {8 * nodes} GPUs", ports.cpu_seconds, queue_pairs.cpu_seconds
    )


def _run(folder: Path, command: str, *, check: bool = True) -> Process:
    process = run_in(folder, command.split())
    if check and process.exit_code != 0:
        raise process.error()
    return process
