"""`planner methods`: how a problem can be solved, and what each way proves."""

from planner.cli import show
from planner.cli.options import problem_argument, verb


@verb("methods", "flow_splitting")
@problem_argument
def command(*, problem: str, as_json: bool) -> None:
    """List a problem's methods, their guarantees and options.

    An `exact` method proves optimality, given enough time. A `bounded` method also returns a bound;
    a `heuristic` or `baseline` returns only a plan. `auto` chooses by size and structure,
    and continues with further methods while a gap and time remain.
    """
    from planner.catalog import get

    found = get(problem).choices()
    if as_json:
        show.document(
            [
                {
                    "name": each.name,
                    "proves": each.proves,
                    "summary": each.summary,
                    "options": dict(each.options),
                }
                for each in found
            ]
        )
    else:
        rows = [(each.name, each.proves, each.summary) for each in found]
        show.table(("method", "type", "how it works"), rows, drop=())
        options = [
            (each.name, name, meaning) for each in found for name, meaning in each.options.items()
        ]
        if options:
            show.line()
            show.table(("method", "--option", "what it means"), options, drop=())
        if scenarios := get(problem).scenario_summaries():
            show.line()
            show.table(("study scenario", "arguments", "cases"), scenarios, drop=())
