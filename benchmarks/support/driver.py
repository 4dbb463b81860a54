"""Runs the cases of a subject, and compares their contenders by value and by time."""

import math
import os
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from benchmarks.support.formatting import number, section, table
from benchmarks.support.timing import REPEATS, Case, Figure, Timing, measure
from planner.results.assessment import CLOSED

ROOT = Path(__file__).parents[2]

DATA = Path(os.environ.get("PLANNER_DATA") or ROOT / "data")
"""Public data that the repository does not ship."""

EXTERNAL_TOOLS = ("mixingmatrix", "PyJobShop", "vLLM")
"""Name prefixes of contenders whose model and algorithm were both written by others.

Everything else but topoplan is a baseline, including our own models on a general-purpose solver.
"""


def compare(figure: Figure, reference: Figure) -> str:
    """Say how a value compares with the reference: "tie", "better", "worse", or "" without both.

    Values within the optimality tolerance tie, whatever their bounds and times.
    """
    if figure.objective is None or reference.objective is None:
        return ""
    if math.isclose(figure.objective, reference.objective, rel_tol=CLOSED):
        return "tie"
    is_maximised = "max" in (figure.sense, reference.sense)
    is_larger = figure.objective > reference.objective
    return "better" if is_larger == is_maximised else "worse"


def tally(outcomes: Iterable[str]) -> str:
    """Count outcomes of `compare`, as in "2 wins, 1 tie and 0 losses"."""
    counts = Counter(outcomes)
    nouns = {"better": ("win", "wins"), "tie": ("tie", "ties"), "worse": ("loss", "losses")}
    wins, ties, losses = (
        f"{counts[outcome]} {singular if counts[outcome] == 1 else plural}"
        for outcome, (singular, plural) in nouns.items()
    )

    text = f"{wins}, {ties} and {losses}"
    if counts[""]:
        text += f" ({counts['']} not compared)"
    return text


def report(cases: Iterable[Case], repeats: int = REPEATS, quantity: str = "value") -> str:
    """Measure every contender of every case; `quantity` heads the column of their values."""
    measured: dict[str, dict[str, Timing]] = {}
    absent: set[str] = set()
    for case in cases:
        timings = measured[f"{case.name}, {case.size}"] = {}
        for name, contender in case.contenders.items():
            try:
                timings[name] = measure(contender, repeats)
            except ModuleNotFoundError:
                if not timings:
                    raise
                absent.add(name)
    missing = [f"{name} was not installed." for name in sorted(absent)]
    return "\n\n".join([_findings(measured), tables(measured, quantity), *missing]).strip()


def _findings(measured: Mapping[str, Mapping[str, Timing]]) -> str:
    """Return a list with the verdict on each tool and baseline."""
    pairs = defaultdict(list)
    for timings in measured.values():
        first, *others = timings
        for name in others:
            if not name.startswith("topoplan"):
                pairs[name].append((timings[first], timings[name]))
    return "\n".join(f"- {verdict(name, own)}" for name, own in pairs.items())


def verdict(rival: str, pairs: Sequence[tuple[Timing, Timing]], quantity: str = "objective") -> str:
    """Compare values and times separately, given our timing and the rival's in each case."""
    outcomes = [compare(ours.figure, theirs.figure) for ours, theirs in pairs]
    text = f"Against {rival}, we have {tally(outcomes)} in the {quantity}."

    ratios = [ours.median / theirs.median for ours, theirs in pairs if theirs.figure.is_timed]
    if ratios:
        ends = map(number, sorted({min(ratios), max(ratios)}))
        text += f" We take {' to '.join(ends)} times as long."
    return text


def tables(measured: Mapping[str, Mapping[str, Timing]], quantity: str) -> str:
    """Tabulate timings by case and contender, keeping external tools apart from baselines."""
    external_rows: list[Sequence[str]] = []
    baseline_rows: list[Sequence[str]] = []
    solo_rows: list[Sequence[str]] = []
    for label, timings in measured.items():
        first, *others = timings
        ours = [first, *(name for name in others if name.startswith("topoplan"))]
        tools = [name for name in others if name.startswith(EXTERNAL_TOOLS)]
        baselines = [name for name in others if name not in ours + tools]
        if tools:
            external_rows += _rows(label, ours + tools, timings)
        if baselines:
            baseline_rows += _rows(label, ([first] if tools else ours) + baselines, timings)
        if not tools and not baselines:
            solo_rows += _rows(label, ours, timings)
    groups = {
        "External tools": external_rows,
        "Baselines written in this repository": baseline_rows,
        "topoplan alone": solo_rows,
    }
    columns = "case", "method", quantity, "against topoplan", "bound", "CPU s", "wall s", "note"
    return "\n\n".join(
        section(title, table(columns, rows)) for title, rows in groups.items() if rows
    )


def _rows(
    label: str, names: Sequence[str], timings: Mapping[str, Timing]
) -> Iterator[Sequence[str]]:
    """Yield a row for each named contender of a case; the first is the reference."""
    reference = timings[names[0]].figure
    for name in names:
        timing = timings[name]
        figure = timing.figure
        is_first = name == names[0]
        yield (
            label if is_first else "",
            name,
            "" if figure.objective is None else number(figure.objective),
            "" if is_first else relative(figure, reference),
            figure.proof,
            number(timing.processor) if figure.is_timed else "",
            number(timing.median) if figure.is_timed else "",
            figure.note,
        )


def relative(figure: Figure, reference: Figure) -> str:
    """Say by how much a value is better or worse than the reference."""
    outcome = compare(figure, reference)
    if outcome == "tie" or figure.objective is None or not reference.objective:
        return outcome
    return f"{number(100 * abs(figure.objective / reference.objective - 1))} % {outcome}"
