"""The options of every subcommand, from their definitions."""

from collections.abc import Iterator

import click

from planner.cli.main import main

COMMON = {"as_json", "verbose", "debug"}
"""Options of every subcommand, which the page describes once."""


def option_lines() -> Iterator[str]:
    """Yield a table of the subcommands with the names of their options."""
    yield "## Options\n"
    yield "`planner SUBCOMMAND --help` explains each option and gives examples.\n"
    yield from ("| subcommand | purpose | options |", "|---|---|---|")
    yield from _rows(click.Context(main, None, "planner", **main.context_settings))


def _rows(context: click.Context) -> Iterator[str]:
    """Yield the table row of a command, or for a group the rows of all its subcommands."""
    command = context.command
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            subcommand = command.get_command(context, name)
            assert subcommand is not None
            settings = subcommand.context_settings
            yield from _rows(click.Context(subcommand, context, name, **settings))
        return

    arguments = [piece for piece in command.collect_usage_pieces(context) if piece != "[OPTIONS]"]
    usage = " ".join([context.command_path, *arguments])

    flags = []
    for option in command.params:
        if isinstance(option, click.Option) and option.name not in COMMON and not option.hidden:
            # A secondary flag is the `--no-x` of a switch `--x/--no-x`.
            long_flag = max(option.opts, key=len)
            flags += [f"`{flag}`" for flag in (long_flag, *option.secondary_opts)]
    yield f"| `{usage}` | {command.get_short_help_str(limit=200)} | {', '.join(flags)} |"
