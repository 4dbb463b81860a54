"""External tools on public instances.

Both sides run in turn from input already in memory, on the same cores. topoplan's solves are
`planner.solve(instance)` without further arguments, and include validation and verification. Every
value and time is the median of three runs, which leaves out the imports of the first. Lower values
are better, and values within 0.01 % tie. [`rcpsp`](rcpsp.md) compares with PyJobShop.

## Running it

The networks and measured times ship with topoplan; [Data sets](../data_sets.md) lists their
sources. If a tool is missing, the subject fails and writes nothing.

```sh
git clone https://github.com/calculon-ai/calculon ../calculon && git -C ../calculon checkout caa4b11
export PYTHONPATH=../calculon OPENBLAS_NUM_THREADS=1
.venv/bin/python -m benchmarks external_tools --record
```
"""

import statistics
from collections.abc import Sequence

from benchmarks.support.comparisons import COMPARISONS, Comparison, Pair
from benchmarks.support.driver import relative, verdict
from benchmarks.support.formatting import Part, findings_first, number, section, table
from benchmarks.support.timing import Timing, measure

RUNS = 3


def report(*, quick: bool, repeats: int) -> str:
    """Run every comparison."""
    del quick, repeats  # The method never changes.
    # A missing tool stops the run here: a table with rows left out would mislead.
    comparisons = [build() for build in COMPARISONS]
    return findings_first([tabulate(each) for each in comparisons])


def tabulate(comparison: Comparison) -> Part:
    """Measure one tool and topoplan on each instance."""
    timings = [_alternate(pair) for pair in comparison.pairs]

    rows = []
    for pair, (ours, theirs) in zip(comparison.pairs, timings, strict=True):
        rows.append((pair.instance, "topoplan", *_cells(ours), ""))
        rows.append(("", comparison.tool, *_cells(theirs), relative(theirs.figure, ours.figure)))

    quantity = comparison.quantity.partition(",")[0]  # Without its unit.
    finding = verdict(comparison.tool, timings, quantity)
    columns = "instance", "tool", comparison.quantity, "bound", "CPU s", "wall s", "their value"
    return Part(finding, section(comparison.tool, comparison.settings, table(columns, rows)))


def _alternate(pair: Pair) -> tuple[Timing, Timing]:
    """Run the two sides in turn, so that a change in the machine's load affects both."""
    ours = []
    theirs = []
    for _ in range(RUNS):
        ours.append(measure(pair.ours, repeats=0))
        theirs.append(measure(pair.theirs, repeats=0))
    return _median(ours), _median(theirs)


def _median(runs: Sequence[Timing]) -> Timing:
    """Combine single runs; one that found no plan counts as the worst."""
    figures = [run.figure for run in runs]
    figures.sort(key=lambda figure: (figure.objective is None, figure.objective or 0))
    return Timing(
        figure=figures[len(figures) // 2],
        seconds=tuple(run.median for run in runs),
        processor=statistics.median(run.processor for run in runs),
    )


def _cells(timing: Timing) -> tuple[str, ...]:
    figure = timing.figure
    value = "no plan" if figure.objective is None else number(figure.objective)
    return value, figure.proof, number(timing.processor), number(timing.median)
