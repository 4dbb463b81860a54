"""`planner verify`: whether a result stands up."""

from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import click

from planner.cli import show
from planner.cli.failures import Exit
from planner.cli.kinds import noticed
from planner.cli.options import FILE, data_option, verb
from planner.models.base.errors import Finding, InputError
from planner.results.outline import under
from planner.results.version import VERSION

if TYPE_CHECKING:
    from planner.models.base.evaluation import Violation
    from planner.results.verification import Verification


@verb("verify", "fabric.result.json")
@click.argument("result", type=FILE)
@data_option
@click.option(
    "--strict",
    is_flag=True,
    help="Exit with 5 if any claim, such as a solver-reported bound, is unverified.",
)
def command(*, result: Path, data: Path | None, strict: bool, as_json: bool) -> int:
    """Verify a result file and its bound without a solver.

    Validates the instance, evaluates the plan, recomputes the bound from its certificate, and
    compares every stored value. The exit code is 5 if a check fails.
    """
    import planner as pl
    from planner.cli import result_view
    from planner.results.verification import PERFORMANCE, UNDIGESTED_INPUT

    with noticed(results=[result], with_data=True):
        found = pl.verify(result, data)
        _refuse_without_sidecars(found)
    if as_json:
        show.document(found.model_dump(mode="json"))
    else:
        colour = "red" if not found.ok else "green" if found.word_of is None else "yellow"
        show.wrapped(f"{found.name or result}: {found.verdict}", indent=2, colour=colour)
        result_view.warnings(found._names.messages(found.warnings))
        show.facts(_facts(found))
        violations = found._names.messages(found.violations)
        result_view.violations(found.problem, sorted(violations, key=_rank))
    holds = found.ok and not (
        strict and set(found.taken_on_trust) - {UNDIGESTED_INPUT, PERFORMANCE}
    )
    return Exit.FINE if holds else Exit.REFUTED


def _refuse_without_sidecars(found: "Verification") -> None:
    """Refuse to judge a result without files of its instance: that does not refute it."""
    missing = [one for one in found.violations if one.code == "sidecar-missing"]
    if missing:
        raise InputError(
            Finding(
                code=one.code,
                message=one.where.partition(". ")[0],
                fix="Check the name of the file.",
                path=one.constraint,
            )
            for one in missing
        )


def _rank(violation: "Violation") -> int:
    """Return 0 for a cause, 1 for what a plan breaks, 2 for figures that differ for that."""
    if violation.code == "violations-mismatch":
        return 1
    return 2 if violation.code.endswith("-mismatch") else 0


def _facts(found: "Verification") -> Iterator[tuple[str, str]]:
    from planner.results import shown
    from planner.results.verification import WARNINGS_DIFFER
    from planner.results.wording import bound_source, no_plan

    if found.status is not None:
        yield "status", f"{found.status_words}, by {found.method}"
    first, problem = found.objective, found.problem or ""
    if first is not None:
        value = shown.judged(first.value, problem, first)
        yield shown.label_in(problem, first.name), f"{value}, recomputed from the plan"
    if found.bound is not None:
        who = bound_source(found.bound_source, scope=found.bound_scope)
        yield "bound", f"{shown.judged(found.bound, problem, first)} ({who})"
    if found.gap is not None:
        yield "gap", shown.percent(found.gap)
    if found.ok and found.status == "infeasible" and found.word_of is None:
        yield "proof", f"there is {no_plan(found.bound_scope)}, verified without a solver"
    yield from under("not verified", found.taken_on_trust)
    if found.warnings_differ:
        yield "note", WARNINGS_DIFFER
    if found.planner not in (None, VERSION):
        yield "solved by", f"planner {found.planner}; CHANGELOG.md lists what to solve again"
    yield "time", f"{found.seconds:.3f} s"
