"""How long the searches of `advice` may take: one for remarks, then solves of changed instances.

    situation                                remarks         all solves together
    during a command with a time limit       the time left   `TIME_SHARE` of the time then left
    later, if that is below `SHORT_LIMIT`    that limit      `TIME_SHARE` of that limit
    otherwise                                unlimited       none starts after `SEARCH_SECONDS`

*Remarks* are rows on the plan that need a search; they get `seconds_for_advice`. The solves share
`advice_run`. "Later" is another command, such as `explain`, since the deadline is not saved.
"""

import time

from planner.results.result import Result
from planner.solvers.contract import Budget, Run, StopReason
from planner.solvers.run import Part

SEARCH_SECONDS = 20.0
"""Without a time limit, no solve for advice starts after this time."""
TIME_SHARE = 0.5
"""The solves' share of a time limit; the rest is for starting, loading and printing."""
SHORT_LIMIT = SEARCH_SECONDS / TIME_SHARE
"""A time limit below this leaves the solves less than `SEARCH_SECONDS`."""


def advice_run(result: Result) -> Part:
    """Return the run that all solves share, as a `Part`, since that records why it ended."""
    seconds = seconds_for_advice(result)
    if seconds is None:
        return _SoftLimitRun().part()
    # With `is_safeguard`, a solve stops at the limit, but does not work longer to fill it.
    return Run(Budget(time_limit=seconds, is_safeguard=True)).part(TIME_SHARE)


def seconds_for_advice(result: Result) -> float | None:
    """Return the time left, or else the result's short limit, or else `None`."""
    command_deadline = result._memo.deadline
    if command_deadline is not None:
        return max(command_deadline - time.monotonic(), 0.0)

    stored_limit: float | None = result.provenance.options.get("time_limit")
    if stored_limit is not None and stored_limit < SHORT_LIMIT:
        return stored_limit
    return None


class _SoftLimitRun(Run):
    """A run that stops after `SEARCH_SECONDS`, but states no time limit.

    With a stated limit, a changed job would get only a brief search. Its advised speed could then
    be lower than the one that the user gets by solving it.
    """

    def stopping(self) -> StopReason | None:
        reason = super().stopping()
        if reason is None and self.elapsed() >= SEARCH_SECONDS:
            return "time"
        return reason


def end_advice_after(result: Result, seconds: float) -> None:
    """Limit all advice on a new result to what its command has left of the time limit."""
    result._memo.deadline = time.monotonic() + seconds
