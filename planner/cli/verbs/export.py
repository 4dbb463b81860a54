"""`planner export`: write a result in the format of another program."""

import os
import tempfile
from pathlib import Path

import click

from planner.cli import complete, files, show
from planner.cli.kinds import explaining_wrong_files
from planner.cli.options import FILE, data_option, extra_options, output_option, verb
from planner.cli.values import named_values


# The texts after the name are the examples of the help page. `data` is the folder of the instance's
# data files, and `options` are the `NAME=VALUE` settings of the format.
@verb("export", "", "fabric.result.json", "plan-csv fabric.result.json -o paths.csv")
@click.argument("format", required=False, shell_complete=complete.formats_to_write)
@click.argument("result", type=FILE, required=False)
@output_option("The file to write.")
@data_option
@extra_options("format")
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

    # In `planner export RESULT`, click assigns the only argument to `format`.
    if result is None and _is_result_file(format):
        _list_applicable(Path(format), data, as_json=as_json)
        return
    if result is None or output is None:
        from planner.cli.format_list import missing

        omitted = "argument 'RESULT'" if result is None else "option '-o', the file to write"
        raise missing(omitted, format)

    import planner as pl
    from planner.api.exchange import takes_instance

    files.check_output(output, [result])
    format_options = named_values(options)
    must_be_results = [] if takes_instance(format) else [result]

    if files.is_stdout(output):
        # Formats write only to files, so export to a temporary file and print that.
        with (
            explaining_wrong_files(results=must_be_results, has_data_option=True),
            tempfile.TemporaryDirectory(prefix="planner-") as folder,
        ):
            temporary_file = Path(folder, "export")
            written = pl.export(
                result, format, temporary_file, data_dir=data, options=format_options
            )
            if len(written) > 1:
                raise click.UsageError("This format writes several files; give `-o` a file name.")
            click.echo(written[0].read_bytes(), nl=False)
        return

    try:
        with explaining_wrong_files(results=must_be_results, has_data_option=True):
            written = pl.export(result, format, output, data_dir=data, options=format_options)
    except OSError as error:
        raise files.unwritable(output, error) from None
    except pl.CapabilityError:  # The format cannot express this result.
        option_flags = [f"--option={option}" for option in options]
        _suggest_trainer(format, result, "-o", output, *option_flags)
        raise

    if as_json:
        show.document({"format": format, "files": [str(path) for path in written]})
    else:
        for path in written:
            show.line(f"wrote {path}")


def _suggest_trainer(format: str, result: Path, *options: object) -> None:
    """Suggest a command if the format `trl` has refused a job of another framework.

    TRL builds on Hugging Face's Trainer, so the command plans the job again for Trainer.
    """
    from planner.api.sources import result_of
    from planner.cli.suggestions import trainer_command

    if format != "trl":
        return
    if command := trainer_command(result_of(result), result, *options):
        # Error messages are wrapped; this line is separate, so that the command can be copied.
        click.echo(f"To plan this job for Trainer and export it: {command}", err=True)


def _is_result_file(argument: str) -> bool:
    """Return whether the only argument names a file; the name of a format takes precedence."""
    from planner.formats import formats

    is_format = any(kind.name == argument for kind in formats())
    return not is_format and (os.path.lexists(argument) or argument.endswith(".json"))


def _list_applicable(result: Path, data: Path | None, *, as_json: bool) -> None:
    """Print the formats in which a result can be exported."""
    import planner as pl
    from planner.cli.format_list import show_formats

    with explaining_wrong_files(results=[result], has_data_option=True):
        applicable = pl.applicable_exports(result, data_dir=data)
    if as_json:
        show_formats(applicable, as_json=True)
    elif applicable:
        show.facts((kind.name, kind.summary) for kind in applicable)
        show.line(f"\nnext: {show.command('export', 'FORMAT', result, '-o', 'FILE')}")
    else:
        show.line("No format applies: the result has neither a plan nor a certificate.")
