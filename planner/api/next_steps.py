"""The steps that follow an answer, as shell commands or as Python calls."""

import shlex
from pathlib import Path

from planner.api.unused_names import output_unless_free, report_name
from planner.formats.applicable import MainExport
from planner.results.writing.commands import path_argument


def next_commands(
    export: MainExport | None, file: Path, data: Path | None = None, *, explains: bool = False
) -> list[str]:
    """Return the shell commands that a user may run next on the result in `file`.

    They are the plan's `export` with the other exports that it needs, then `explain` if
    `explains`, and always `report` last. `data` is the folder of the instance's data files.
    """
    source = [path_argument(file)]
    if data:
        source += ["--data", str(data)]

    commands = []
    if export:
        options = []
        for name, value in export.options.items():
            options += ["--option", f"{name}={value}"]
        if export.is_example:
            options += ["--option", "example=true"]
        commands.append(["export", export.format, *source, "-o", export.file, *options])
        for format_name, output in export.companions.items():
            commands.append(["export", format_name, *source, "-o", output])

    if explains:
        commands.append(["explain", *source])
    commands.append(["report", *source, *output_unless_free(report_name(file))])
    return [shlex.join(["planner", *words]) for words in commands]


def next_calls(export: MainExport | None) -> str:
    """Return the Python calls that export the plan and write the report, one per line."""
    calls = []
    if export:
        options = f", options={export.options}" if export.options else ""
        if export.is_example:
            options = ', options={"example": True}'
        calls.append(f'pl.export(result, "{export.format}", "{export.file}"{options})')
        for format_name, output in export.companions.items():
            calls.append(f'pl.export(result, "{format_name}", "{output}")')

    calls.append("pl.report(result)")
    return "\n".join(calls)
