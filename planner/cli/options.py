"""Options that several verbs share, so that they read and behave alike everywhere."""

import math
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Literal, TypeVar

import click

from planner.cli import complete

Function = TypeVar("Function", bound=Callable[..., Any])

CONTEXT = {"help_option_names": ["-h", "--help"], "max_content_width": 100}

FILE = click.Path(path_type=Path)
"""A file to read; whether it exists is for the loader to say, with every other error."""
OUTPUT = click.Path(path_type=Path, dir_okay=False)
"""A file to write."""


class Limit(click.FloatRange):
    """A time limit in seconds, above zero, or a gap: a number, or a text with a unit or `%`."""

    def __init__(self, what: Literal["time", "gap"]) -> None:
        super().__init__(min=0, min_open=what == "time")
        self._is_time = what == "time"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> float:
        """Read the limit; `nan` and `inf` are usage errors."""
        try:
            float(value)
        except ValueError:
            value = self._read(value, param, ctx)
        number = float(super().convert(value, param, ctx))
        if not math.isfinite(number):
            self.fail(f"{value} is not a finite number.", param, ctx)
        return number

    def _read(self, text: str, param: click.Parameter | None, ctx: click.Context | None) -> float:
        from planner.api.limits import read_gap, read_seconds
        from planner.models.base.errors import InputError

        try:
            return read_seconds(text) if self._is_time else read_gap(text)
        except InputError as error:
            (finding,) = error.findings
            self.fail(f"{finding.message}. {finding.fix}", param, ctx)


class _Command(click.Command):
    """A command whose help page lists options in sections; the rest come last."""

    sections: Mapping[str, str]

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        options = (each for each in self.get_params(ctx) if isinstance(each, click.Option))
        records = {each.opts[-1]: row for each in options if (row := each.get_help_record(ctx))}
        for title, flags in self.sections.items():
            with formatter.section(title):
                formatter.write_dl([records.pop(flag) for flag in flags.split()])
        with formatter.section("Other options" if self.sections else "Options"):
            formatter.write_dl(list(records.values()))


def verb(
    name: str, *examples: str, sections: Mapping[str, str] | None = None
) -> Callable[[Callable[..., Any]], click.Command]:
    """Make a function the command of a verb: `--json`, `-v` and `--debug` come with it.

    The examples are what follows `planner` and the verb on the command line. `sections` maps
    headings of the help page to their long options, separated by spaces.
    """
    lines = "".join(f"\n  planner {name} {example}".rstrip() for example in examples)
    # The backspace keeps click from joining the lines.
    epilog = f"\b\nExamples:{lines}"

    def decorate(function: Callable[..., Any]) -> click.Command:
        command = click.command(name, _Command, context_settings=CONTEXT, epilog=epilog)(function)
        command.sections = sections or {}
        text = "Print one JSON document on stdout."
        command.params.append(click.Option(["--json", "as_json"], is_flag=True, help=text))
        command.params += say_more()
        return command

    return decorate


def say_more() -> list[click.Option]:
    """Return `-v` (logs on stderr) and `--debug` (tracebacks)."""
    return [
        click.Option(
            ["-v", "--verbose"],
            count=True,
            expose_value=False,
            callback=_log,
            help="Write logs to stderr; -vv for more.",
        ),
        # Read by the group before anything is parsed, so that no failure comes too early for it.
        click.Option(
            ["--debug"], is_flag=True, expose_value=False, help="Show tracebacks of errors."
        ),
    ]


def set_option(function: Function) -> Function:
    """Add `--set`, passed as the tuple `overrides`."""
    text = "Override a field of the instance, such as workload.splitting=whole; repeatable."
    option = click.option("--set", "overrides", multiple=True, metavar="PATH=VALUE", help=text)
    return option(function)


def own_options(owner: str) -> Callable[[Function], Function]:
    """Return a decorator that adds `--option`, passed as the tuple `options`."""
    text = f"Set an option of the {owner}; repeatable."
    return click.option("--option", "options", multiple=True, metavar="NAME=VALUE", help=text)


def budget_options(function: Function) -> Function:
    """Add the limits of a run: `time_limit`, `gap`, `workers` and `seed`."""
    for option in (
        click.option(
            "--seed",
            type=click.IntRange(0),
            metavar="N",
            default=0,
            show_default=True,
            help="Random seed.",
        ),
        click.option(
            "--workers",
            type=click.IntRange(1),
            metavar="N",
            help="Solver threads; the default depends on the solver.",
        ),
        click.option(
            "--gap",
            type=Limit("gap"),
            metavar="G",
            default=1e-6,
            show_default=True,
            help="Stop at this relative optimality gap, such as 1%. The status `optimal` also "
            "needs a gap of at most 1e-4.",
        ),
        click.option(
            "--time-limit",
            type=Limit("time"),
            metavar="S",
            help="Time limit in seconds or with a unit (10m), including loading and "
            "verification. Without it, `auto` stops its first method after 60 s and each further "
            "one after 10 s, or later if there is no plan yet. A named method has no such limit.",
        ),
    ):
        function = option(function)
    return function


def progress_option(function: Function) -> Function:
    """Add `--progress`; `auto` is a line where stderr is a terminal, and `none` elsewhere."""
    kinds = click.Choice(["auto", "line", "json", "none"])
    text = "Progress on stderr: a live line or JSON lines; auto is a line on a terminal."
    return click.option("--progress", type=kinds, default="auto", show_default=True, help=text)(
        function
    )


def output_option(text: str) -> Callable[[Function], Function]:
    """Return a decorator that adds `-o`, passed as `output`."""
    return click.option("-o", "--output", type=OUTPUT, metavar="FILE", help=text)


def force_option(function: Function) -> Function:
    """Add `--force`, which allows to replace a file."""
    return click.option("--force", is_flag=True, help="Overwrite an existing file.")(function)


def data_option(function: Function) -> Function:
    """Add `--data`, the folder of the data files."""
    folder = click.Path(path_type=Path, file_okay=False)
    text = "Folder of the instance's data files; by default the result's folder."
    return click.option("--data", type=folder, metavar="DIR", help=text)(function)


def problem_argument(function: Function) -> Function:
    """Add the argument PROBLEM."""
    return click.argument("problem", shell_complete=complete.problems)(function)


def _log(ctx: click.Context, option: click.Parameter, times: int) -> None:
    if times:
        from planner.cli.logs import to_stderr

        ctx.with_resource(to_stderr(debug=times > 1))
