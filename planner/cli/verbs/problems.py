"""`planner problems`: what can be planned."""

from planner.cli import show
from planner.cli.options import verb


@verb("problems", "")
def command(*, as_json: bool) -> None:
    """List the problems that can be planned."""
    import planner as pl

    problems = pl.problems()
    if as_json:
        keys = ("name", "title", "summary", "schema_version")
        show.document([{key: getattr(problem, key) for key in keys} for problem in problems])
    else:
        rows = [(problem.name, problem.summary) for problem in problems]
        show.table(("problem", "what it plans"), rows, drop=())
