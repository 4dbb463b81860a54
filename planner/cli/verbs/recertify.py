"""`planner recertify`: whether an old plan or proof holds for a changed instance."""

from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import click

from planner.cli import show
from planner.cli.failures import Exit
from planner.cli.kinds import noticed
from planner.cli.options import FILE, set_option, verb

if TYPE_CHECKING:
    from planner.api.recertify import Recertification


@verb(
    "recertify",
    "fabric.yaml old.result.json",
    """fabric.yaml old.result.json --set 'topology.failed_links=[{leaf: leaf0, spine: spine1}]'""",
)
@click.argument("file", type=FILE)
@click.argument("result", type=FILE)
@set_option
def command(*, file: Path, result: Path, overrides: tuple[str, ...], as_json: bool) -> int:
    """Check an earlier plan and bound against a changed instance.

    Nothing is solved: the plan is evaluated and the certificate checked on the instance in FILE.
    The exit code is 5 if the plan violates a constraint, or the certificate proves a weaker bound.
    """
    import planner as pl

    with noticed(instances=[file], results=[result]):
        found = pl.recertify(file, result, overrides=overrides)
    if as_json:
        show.document(found.model_dump(mode="json"))
    else:
        from planner.cli import result_view
        from planner.results.wording import status_words

        changed = "the same instance" if found.is_same_instance else "a changed instance"
        status = status_words(found.status, found.bound_scope)
        show.wrapped(f"{found.name}: {changed}, {status}", indent=2)
        as_written = found._names.messages
        result_view.warnings(as_written(found.warnings))
        show.facts(_facts(found))
        result_view.violations(found.problem, as_written(found.violations), "The plan violates:")
        if found.bound_holds is False and found.bound is None:
            result_view.violations(found.problem, found.refuted, "The certificate does not hold:")
        result_view.reasons(as_written(found.why))
    broken = False in (found.plan_holds, found.bound_holds)
    return Exit.REFUTED if broken else Exit.FINE


def _facts(found: "Recertification") -> Iterator[tuple[str, str]]:
    from planner.api.recertify import verdicts
    from planner.results import shown
    from planner.results.wording import bound_source

    plan, proof = verdicts(found)
    yield "plan", plan or "there was none"
    yield "proof", proof or "there was none"
    first, problem = found.objective, found.problem
    if first is not None:
        before = found.objective_before.value if found.objective_before is not None else None
        now, then = (shown.judged(value, problem, first) for value in (first.value, before))
        yield shown.label_in(problem, first.name), f"{now}, was {then}"
    if found.bound is not None:
        values = (found.bound, found.bound_before)
        now, then = (shown.judged(value, problem, first) for value in values)
        who = bound_source(found.bound_source, scope=found.bound_scope)
        yield "bound", f"{now} ({who}), was {then}"
    if found.gap is not None:
        yield "gap", shown.percent(found.gap)
