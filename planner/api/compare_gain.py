"""The gain that a comparison states, which it takes from the answer of `solve`."""

from planner.models.base.performance import Performance, Practice
from planner.models.base.record import Record
from planner.results.gain import gain_words
from planner.results.headline import headline, quoted_baseline
from planner.results.messages import text_as_written
from planner.results.performance import headline_parts, performance_of
from planner.results.result import Result


class Gain(Record):
    """How `solve` compares the plan of one row with current practice."""

    method: str
    """The row that has the plan."""
    performance: Performance
    """The same as `Result.performance`."""
    headline: str
    """The same as `Result.headline`."""
    baseline: Practice | None = None
    """The baseline that the headline names; `None` if it names none."""
    words: str | None = None
    """The gain as the headline words it; `None` if that has a reservation about the plan."""


def gain_of(method: str, result: Result, seconds: float | None) -> Gain | None:
    """Run a result's baselines for at most `seconds` of CPU time; `None` without a feasible plan.

    A baseline that runs out of time supplies no gain.
    """
    performance = performance_of(result, seconds)
    if performance is None:
        return None

    wording = headline_parts(result)
    baseline = quoted_baseline(performance, wording) if wording else None
    words = None
    if wording and baseline and not wording.reason and not baseline.is_advised:
        words = text_as_written(result, gain_words(baseline, wording, performance.figure.sense))

    return Gain(
        method=method,
        performance=performance,
        headline=headline(result),
        baseline=baseline,
        words=words,
    )
