"""`planner problems`: what can be planned."""

from planner.cli import show
from planner.cli.options import verb


@verb("problems", "")
def command(*, as_json: bool) -> None:
    """List the problems that can be planned."""
    import planner as pl

    found = pl.problems()
    if as_json:
        shown = ("name", "title", "summary", "schema_version")
        show.document([{key: getattr(each, key) for key in shown} for each in found])
    else:
        rows = [(each.name, each.summary) for each in found]
        show.table(("problem", "what it plans"), rows, drop=())
