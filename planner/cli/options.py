"""The click options that several subcommands share, and `verb`, which declares a subcommand.

Most functions here are decorators. One that adds several options lists them in reverse, because the
help page shows the option that was added last at the top.
"""

import math
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Literal

import click

from planner.cli import complete

# click's `context_settings` for every subcommand.
CONTEXT = {"help_option_names": ["-h", "--help"], "max_content_width": 100}

FILE = click.Path(path_type=Path)
"""A file to read; the loader reports a missing file, together with all other errors."""
OUTPUT = click.Path(path_type=Path, dir_okay=False)
"""A file to write."""


class Limit(click.FloatRange):
    """The type of a positive time limit (`90`, `10m`) or of a relative gap (`0.01`, `1%`)."""

    def __init__(self, what: Literal["time", "gap"]) -> None:
        # A gap may be 0, but a time limit may not.
        super().__init__(min=0, min_open=what == "time")
        self._is_time = what == "time"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Read the limit; `nan` and `inf` are usage errors."""
        try:
            float(value)
        except ValueError:
            parsed = self._parse_with_unit(value, param, ctx)
            # A gap of `100%` or more is passed on as written, since a plain number gets a warning.
            if not self._is_time and parsed >= 1:
                return value
            value = parsed

        number = float(super().convert(value, param, ctx))
        if not math.isfinite(number):
            self.fail(f"{value} is not a finite number.", param, ctx)
        return number

    def _parse_with_unit(
        self, text: str, param: click.Parameter | None, ctx: click.Context | None
    ) -> float:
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
    """The long flags under each heading, such as {"Limits": "--time-limit --gap"}."""

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        help_by_flag = {}
        for option in self.get_params(ctx):
            if not isinstance(option, click.Option):
                continue
            if help_row := option.get_help_record(ctx):  # A hidden option has none.
                long_flag = option.opts[-1]
                help_by_flag[long_flag] = help_row

        for title, flags in self.sections.items():
            with formatter.section(title):
                formatter.write_dl([help_by_flag.pop(flag) for flag in flags.split()])
        with formatter.section("Other options" if self.sections else "Options"):
            formatter.write_dl(list(help_by_flag.values()))


def verb(
    name: str, *examples: str, sections: Mapping[str, str] | None = None
) -> Callable[[Callable[..., Any]], click.Command]:
    """Return a decorator that makes a function a subcommand, with `--json`, `-v` and `--debug`.

    The examples are what follows `planner` and `name` on the command line. `sections` maps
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
        command.params += verbosity_options()
        return command

    return decorate


def verbosity_options() -> list[click.Option]:
    """Return `-v` (logs on stderr) and `--debug` (tracebacks)."""
    return [
        click.Option(
            ["-v", "--verbose"],
            count=True,
            expose_value=False,
            callback=_enable_logging,
            help="Write logs to stderr; -vv for more.",
        ),
        # The entry point reads this flag from the raw arguments, so click only has to accept it.
        click.Option(
            ["--debug"], is_flag=True, expose_value=False, help="Show tracebacks of errors."
        ),
    ]


def set_option[Function: Callable[..., Any]](function: Function) -> Function:
    """Add `--set`, passed as the tuple `overrides`."""
    text = "Override a field of the instance, such as workload.splitting=whole; repeatable."
    option = click.option("--set", "overrides", multiple=True, metavar="PATH=VALUE", help=text)
    return option(function)


def extra_options[Function: Callable[..., Any]](owner: str) -> Callable[[Function], Function]:
    """Return a decorator that adds `--option`, passed as the tuple `options`.

    `owner` says in the help text what takes these options, such as `method` or `format`.
    """
    text = f"Set an option of the {owner}; repeatable."
    return click.option("--option", "options", multiple=True, metavar="NAME=VALUE", help=text)


def budget_options[Function: Callable[..., Any]](function: Function) -> Function:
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
            "one after 10 s, or later if there is no plan yet. `compare` stops its other "
            "default methods after 10 s. A named method has no such limit.",
        ),
    ):
        function = option(function)
    return function


def progress_option[Function: Callable[..., Any]](function: Function) -> Function:
    """Add `--progress`; `auto` means `line` if stderr is a terminal, and `none` otherwise."""
    kinds = click.Choice(["auto", "line", "json", "none"])
    text = "Progress on stderr: a live line or JSON lines; auto is a line on a terminal."
    option = click.option("--progress", type=kinds, default="auto", show_default=True, help=text)
    return option(function)


def output_option[Function: Callable[..., Any]](text: str) -> Callable[[Function], Function]:
    """Return a decorator that adds `-o`, passed as `output`."""
    return click.option("-o", "--output", type=OUTPUT, metavar="FILE", help=text)


def force_option[Function: Callable[..., Any]](function: Function) -> Function:
    """Add `--force`, which allows to replace a file."""
    return click.option("--force", is_flag=True, help="Overwrite an existing file.")(function)


def data_option[Function: Callable[..., Any]](function: Function) -> Function:
    """Add `--data`, the folder of the data files."""
    folder = click.Path(path_type=Path, file_okay=False)
    text = "Folder of the instance's data files; by default the result's folder."
    return click.option("--data", type=folder, metavar="DIR", help=text)(function)


def problem_argument[Function: Callable[..., Any]](function: Function) -> Function:
    """Add the argument PROBLEM."""
    return click.argument("problem", shell_complete=complete.problems)(function)


def _enable_logging(ctx: click.Context, option: click.Parameter, verbosity: int) -> None:
    if verbosity:
        from planner.cli.logs import to_stderr

        ctx.with_resource(to_stderr(debug=verbosity > 1))
