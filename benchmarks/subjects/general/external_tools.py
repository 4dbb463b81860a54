"""External tools on public instances. Lower values are better.

Both sides run in turn from input already in memory, on the same cores, and topoplan uses its
default method. Every value and time is the median of three runs, which leaves out the imports of
the first. Our solves include validation and verification. The first table
has the largest instance of each comparison, whatever its outcome.

## Running it

[Data sets](../data_sets.md) lists the sources of the outside data.

```sh
git clone https://github.com/calculon-ai/calculon ../calculon && git -C ../calculon checkout caa4b11
export PLANNER_DATA=FOLDER PYTHONPATH=../calculon OPENBLAS_NUM_THREADS=1
.venv/bin/python -m benchmarks external_tools --record
```

This takes a few minutes. If a tool or file is missing, it fails and writes nothing. The SNDlib
networks ship with topoplan; the other public data goes into `FOLDER`:

- `entanglement_scheduling/rcpsp/` holds `j301_1.sm`, `j601_1.sm`, `j901_1.sm` and `j1201_1.sm` of
  PSPLIB.
- `heterogeneous_training/amp/` holds data from github.com/DachengLi1/AMP. The trials are
  `homogeneous_calibration.csv` and `het_cluster_calibration.csv`, with the columns `split`, `mbs`,
  `tp`, `dp`, `amp_predicted_s` and `measured_s`. The seconds per layer, by node type and tensor
  degree, are `gpt2_24layer_forward_profile.json`: `{"forward_s": {"P3_1": [...], ...}}`.
"""

import math
import statistics
from collections.abc import Sequence

from benchmarks.support.comparisons import COMPARISONS, Comparison, Pair
from benchmarks.support.driver import Timing, compare, measure, table

RUNS = 3
LIMIT = 10.0
QUICK_LIMIT = 1.0
"""Seconds for each search in a full and in a quick run."""
TIMING_NOISE = 0.2
"""Relative difference up to which two times are called similar."""


def report(*, quick: bool, repeats: int) -> str:
    """Run every comparison. `repeats` is ignored, so the method never changes."""
    limit = QUICK_LIMIT if quick else LIMIT
    # A missing tool or file stops the run here: a table with rows left out would mislead.
    comparisons = [build(limit) for build in COMPARISONS]
    return f"Time limit: {limit:g} s.\n\n{tabulate(comparisons)}"


def tabulate(comparisons: Sequence[Comparison]) -> str:
    """Measure all pairs; return the summary table, then a section for each tool."""
    headlines = []
    sections = []
    for comparison in comparisons:
        rows = []
        for pair in comparison.pairs:
            ours, theirs = _alternate(pair)
            rows.append((pair.instance, "topoplan", *_details(ours)))
            rows.append(("", comparison.tool, *_details(theirs)))
            if pair is comparison.pairs[-1]:
                names = comparison.tool, pair.instance, comparison.quantity
                outcome = _outcome(ours, theirs)
                headlines.append((*names, _brief(theirs), _brief(ours), outcome))
        columns = (
            "instance",
            "tool",
            comparison.quantity,
            "bound",
            "CPU s",
            "wall s (range)",
            "note",
        )
        sections += [f"### {comparison.tool}", comparison.settings, table(columns, rows)]
    headings = "tool", "public instance", "value", "theirs", "topoplan", "topoplan's value, time"
    return "\n\n".join([table(headings, headlines), *sections])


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


def _outcome(ours: Timing, theirs: Timing) -> str:
    """Compare values and times separately: neither makes up for the other."""
    value = compare(ours.figure, theirs.figure) or "not comparable"
    if not theirs.figure.is_timed:
        return value
    if math.isclose(ours.median, theirs.median, rel_tol=TIMING_NOISE):
        return f"{value}, similar time"
    return f"{value}, {'faster' if ours.median < theirs.median else 'slower'}"


def _value(timing: Timing, digits: int) -> str:
    value = timing.figure.objective
    return "no plan" if value is None else f"{value:.{digits}g}"


def _brief(timing: Timing) -> str:
    if not timing.figure.is_timed:
        return f"{_value(timing, 5)} (published, not run)"
    return f"{_value(timing, 5)} in {timing.median:.2g} s"


def _details(timing: Timing) -> tuple[str, ...]:
    wall = f"{timing.median:.3f} ({min(timing.seconds):.3f} to {max(timing.seconds):.3f})"
    figure = timing.figure
    if not figure.is_timed:
        return _value(timing, 8), figure.proof, "", "", figure.note
    return _value(timing, 8), figure.proof, f"{timing.processor:.3f}", wall, figure.note
