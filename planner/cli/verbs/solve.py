"""`planner solve`: find a plan and prove how good it is."""

from pathlib import Path
from typing import Any

import click

from planner.cli import files, show, solving
from planner.cli.kinds import noticed
from planner.cli.options import FILE, verb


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
    `planner verify` can check on any machine. Ctrl-C saves the best plan found so far.
    """
    import planner as pl

    def solve(**arguments: Any) -> solving.Solved:
        with noticed(instances=[file], results=[options["previous"]]):
            found = pl.solve(file, **arguments)

        def write(saved: Path | None) -> None:
            from planner.cli import result_view

            result_view.result(found, file=saved)

        return solving.Solved(found, write, lambda saved: show.command("explain", saved))

    return solving.run(solve, files.result_name(file, options["previous"]), [file], **options)
