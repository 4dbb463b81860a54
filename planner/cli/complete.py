"""Shell completion of the names of problems, examples, methods, formats and schemas.

Each public function is a `shell_complete` callback of click, and gets the word that has been typed
so far as `incomplete`. Imports are local, so that `planner --help` does not pay for them.
"""

from typing import TYPE_CHECKING

import click

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem


def problems(ctx: click.Context, param: click.Parameter, incomplete: str) -> "list[CompletionItem]":
    """Complete the name of a problem."""
    from planner import catalog

    candidates = [(problem.name, problem.title) for problem in catalog.problems()]
    return _starting_with(incomplete, candidates)


def examples(ctx: click.Context, param: click.Parameter, incomplete: str) -> "list[CompletionItem]":
    """Complete the name of a problem; after a slash, that of one of its examples."""
    from planner.api import examples as shipped

    group, slash, _ = incomplete.partition("/")
    names = shipped.groups()
    if slash and group in names:
        names = [each.name for each in shipped.examples(group)]
    return _starting_with(incomplete, [(name, "") for name in names])


def methods(ctx: click.Context, param: click.Parameter, incomplete: str) -> "list[CompletionItem]":
    """Complete the name of a method, of whichever problem; after a comma, the next one."""
    from planner import catalog

    earlier_names, comma, start = incomplete.rpartition(",")
    all_methods = [method for problem in catalog.problems() for method in problem.choices()]
    candidates = [(method.name, method.summary) for method in all_methods]
    return _starting_with(start, candidates, prefix=earlier_names + comma)


def formats_to_read(
    ctx: click.Context, param: click.Parameter, incomplete: str
) -> "list[CompletionItem]":
    """Complete the name of a format that instances are imported from."""
    from planner.formats import formats

    candidates = [(each.name, each.summary) for each in formats() if each.reads]
    return _starting_with(incomplete, candidates)


def formats_to_write(
    ctx: click.Context, param: click.Parameter, incomplete: str
) -> "list[CompletionItem]":
    """Complete the name of a format that results are exported to."""
    from planner.formats import formats

    candidates = [(each.name, each.summary) for each in formats() if each.writes]
    return _starting_with(incomplete, candidates)


def schemas(ctx: click.Context, param: click.Parameter, incomplete: str) -> "list[CompletionItem]":
    """Complete the kind of a schema."""
    from planner.api.schema import schema_kinds

    return _starting_with(incomplete, [(kind, "") for kind in schema_kinds()])


def _starting_with(
    start: str, candidates: list[tuple[str, str]], prefix: str = ""
) -> "list[CompletionItem]":
    """Return the candidates (name, help text) that begin with `start`, each after `prefix`."""
    from click.shell_completion import CompletionItem

    return [
        CompletionItem(prefix + name, help=text)
        for name, text in candidates
        if name.startswith(start)
    ]
