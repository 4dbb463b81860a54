"""`planner export`: write a result in the format of another program."""

import os
import tempfile
from pathlib import Path

import click

from planner.cli import complete, files, show
from planner.cli.kinds import noticed
from planner.cli.options import FILE, data_option, output_option, own_options, verb
from planner.cli.values import named_values


@verb("export", "", "fabric.result.json", "plan-csv fabric.result.json -o paths.csv")
@click.argument("format", required=False, shell_complete=complete.formats_to_write)
@click.argument("result", type=FILE, required=False)
@output_option("The file to write.")
@data_option
@own_options("format")
def command(
    *,
    format: str | None,
    result: Path | None,
    output: Path | None,
    data: Path | None,
    options: tuple[str, ...],
    as_json: bool,
) -> None:
    """Write a result in the format of another program.

    Give only the RESULT to list the formats that apply to it. Without arguments, all formats are
    listed. For `mps` and `lp`, RESULT may be an instance file.
    """
    if format is None:
        from planner.cli.format_list import list_formats

        list_formats("writes", as_json=as_json)
        return
    if result is None and _is_result_file(format):
        _list_applicable(Path(format), data, as_json=as_json)
        return
    if result is None or output is None:
        from planner.cli.format_list import missing

        which = "argument 'RESULT'" if result is None else "option '-o', the file to write"
        raise missing(which, format)
    import planner as pl
    from planner.api.exchange import takes_instance

    files.check_output(output, [result])
    asked = named_values(options)
    # The errors of an instance file must not be replaced by the advice to solve it first.
    results = [] if takes_instance(format) else [result]
    if files.is_stdout(output):
        with (
            noticed(results=results, with_data=True),
            tempfile.TemporaryDirectory(prefix="planner-") as folder,
        ):
            place = Path(folder, "export")
            written = pl.export(result, format, place, data_dir=data, options=asked)
            if len(written) > 1:
                raise click.UsageError("This format writes several files; give `-o` a file name.")
            click.echo(written[0].read_bytes(), nl=False)
        return
    try:
        with noticed(results=results, with_data=True):
            written = pl.export(result, format, output, data_dir=data, options=asked)
    except OSError as error:
        raise files.unwritable(output, error) from None
    except pl.CapabilityError:
        _lead_to_trainer(format, result, "-o", output, *(f"--option={x}" for x in options))
        raise
    if as_json:
        show.document({"format": format, "files": [str(path) for path in written]})
    else:
        for path in written:
            show.line(f"wrote {path}")


def _lead_to_trainer(format: str, result: Path, *options: object) -> None:
    from planner.api.sources import result_of
    from planner.cli.solving import trainer_command

    if format == "trl" and (command := trainer_command(result_of(result), result, *options)):
        # Not part of the error, which is wrapped, so that it can be copied.
        click.echo(f"To plan this job for Trainer and export it: {command}", err=True)


def _is_result_file(argument: str) -> bool:
    """Return whether the only argument is a file; the name of a format remains the format."""
    from planner.formats import formats

    is_format = any(kind.name == argument for kind in formats())
    return not is_format and (os.path.lexists(argument) or argument.endswith(".json"))


def _list_applicable(result: Path, data: Path | None, *, as_json: bool) -> None:
    import planner as pl
    from planner.cli.format_list import show_formats

    with noticed(results=[result], with_data=True):
        found = pl.applicable_exports(result, data_dir=data)
    if as_json:
        show_formats(found, as_json=True)
    elif found:
        show.facts((kind.name, kind.summary) for kind in found)
        show.line(f"\nnext: {show.command('export', 'FORMAT', result, '-o', 'FILE')}")
    else:
        show.line("No format applies: the result has neither a plan nor a certificate.")
