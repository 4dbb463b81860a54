"""The exit code that reports the status of a result."""

from typing import TYPE_CHECKING

from planner.cli.failures import Exit

if TYPE_CHECKING:
    from planner.results.result import Result


def exit_code(result: "Result") -> Exit:
    """Return the exit code of a command that has produced this result."""
    if result.stopped_by == "interrupt":
        return Exit.INTERRUPTED
    if result.status == "infeasible":
        return Exit.INFEASIBLE
    if result.status == "violates_limits":
        return Exit.REFUTED
    # The status is `unknown` without a plan, and also for a plan that was not evaluated in time.
    return Exit.STOPPED if result.status == "unknown" else Exit.FINE
