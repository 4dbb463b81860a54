"""The options of every subcommand, from their definitions."""

from collections.abc import Iterator

import click

from planner.cli.main import main

COMMON = {"as_json", "verbose", "debug"}
"""Options of every subcommand, which the page describes once."""


def option_lines() -> Iterator[str]:
    """Yield a section with the usage and the options of each subcommand."""
    yield "## Options\n"
    yield from _sections(click.Context(main, None, "planner", **main.context_settings))


def _sections(context: click.Context) -> Iterator[str]:
    command = context.command
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            inner = command.get_command(context, name)
            assert inner is not None
            yield from _sections(click.Context(inner, context, name, **inner.context_settings))
        return
    name = context.command_path
    yield f"### {name}\n"
    usage = " ".join([name, *command.collect_usage_pieces(context)])
    yield f"`{usage}`: {command.get_short_help_str(limit=200)}\n"
    options = [each for each in command.params if isinstance(each, click.Option)]
    records = [each.get_help_record(context) for each in options if each.name not in COMMON]
    if records:
        yield "| option | meaning |"
        yield "|---|---|"
        for flags, meaning in filter(None, records):
            # A bar would end the cell, and GitHub and MkDocs escape it differently in code.
            yield f"| `{flags.replace('|', '/')}` | {' '.join(meaning.split())} |"
        yield ""
