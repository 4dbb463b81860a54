"""`planner methods`: lists a problem's methods with their options, and its study scenarios."""

import click

from planner.cli import show
from planner.cli.options import problem_argument, verb


@verb("methods", "flow_splitting", "flow_splitting --all")
@problem_argument
@click.option("--all", "lists_all", is_flag=True, help="Also list single algorithms and aliases.")
def command(*, problem: str, lists_all: bool, as_json: bool) -> None:
    """List a problem's methods, their guarantees and options.

    The list has `auto`, the baselines, and the methods that answer another question. `--all` and
    `--json` add the algorithms that `auto` chooses from, their alternatives, and aliases.

    An `exact` method proves optimality, given enough time. A `bounded` method also returns a bound;
    a `heuristic` or `baseline` returns only a plan.
    """
    from planner.catalog import get
    from planner.solvers.method import AUTO_SUMMARY

    all_methods = get(problem).choices()
    if as_json:
        show.document(
            [
                {
                    "name": method.name,
                    "proves": method.proves,
                    "summary": method.summary,
                    "options": dict(method.options),
                }
                for method in all_methods
            ]
        )
        return

    shown = [method for method in all_methods if lists_all or method.is_listed]
    rows = [("auto", "default", AUTO_SUMMARY)]
    rows += [(method.name, method.proves, method.summary) for method in shown]
    show.table(("method", "type", "how it works"), rows, drop=())

    options = [
        (method.name, name, meaning) for method in shown for name, meaning in method.options.items()
    ]
    if options:
        show.line()
        show.table(("method", "--option", "what it means"), options, drop=())
    if scenarios := get(problem).scenario_summaries():
        show.line()
        show.table(("study scenario", "arguments", "cases"), scenarios, drop=())

    if hidden_count := len(all_methods) - len(shown):
        everything = show.command("methods", problem, "--all")
        show.note(
            f"next, for single algorithms and their options ({hidden_count} more): {everything}"
        )
