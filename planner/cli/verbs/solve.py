"""`planner solve`: find a plan and prove how good it is."""

import re
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from planner.cli import files, show, solving
from planner.cli.kinds import noticed
from planner.cli.options import FILE, verb
from planner.models.base.errors import Finding, InputError


@verb(
    "solve",
    "fabric.yaml --time-limit 60 -o plan.json",
    "fabric.yaml --set workload.splitting=whole",
)
@click.argument("file", type=FILE)
@solving.solve_options
def command(*, file: Path, **options: Any) -> int:
    """Find a plan, with a bound on its optimality gap.

    The plan and its certificate are verified, printed, and saved as a result file that
    `planner verify` can check on any machine. Ctrl-C saves the best plan found so far. FILE is an
    instance, or a result whose question --set changes.
    """
    import planner as pl

    def solve(**arguments: Any) -> solving.Solved:
        from planner.cli import result_view

        try:
            with noticed(questions=[file], results=[options["previous"]]):
                found = pl.solve(file, **arguments)
        except InputError as error:
            hinted = (_with_study(each, file, options["overrides"]) for each in error.findings)
            raise InputError(hinted) from None
        return solving.Solved(found, lambda: result_view.result(found, is_new=True), file.parent)

    return solving.run(solve, files.result_name(file, options["previous"]), [file], **options)


def _with_study(finding: Finding, file: Path, overrides: Sequence[str]) -> Finding:
    """Return an error in a `--set` of several values, such as `spines=2,4,8`, with their study."""
    if not any(re.match(rf"{re.escape(finding.path)}=[^\[{{]+,", each) for each in overrides):
        return finding
    axes = (word for each in overrides for word in ("--vary", each))
    study = f"To compare several values, run `{show.command('study', 'run', file, *axes)}`."
    # With a decimal comma, or for a field that takes only lists, it may be one value after all.
    is_count = finding.code == "wrong-type" and "integer" in finding.message
    return replace(finding, fix=study if is_count else f"{finding.fix} {study}")
