"""`planner report`: writes a result or a study as one HTML page."""

from pathlib import Path

import click

from planner.api.unused_names import report_name
from planner.cli import files
from planner.cli.kinds import explaining_wrong_files
from planner.cli.options import FILE, data_option, output_option, verb
from planner.cli.verbs.study import store_option


@verb("report", "fabric.result.json", "study.yaml -o failures.html")
@click.argument("file", type=FILE, metavar="RESULT|STUDY")
@output_option("The file to write; by default NAME.report.html in the current folder.")
@data_option
@store_option
def command(
    *, file: Path, output: Path | None, data: Path | None, store: Path | None, as_json: bool
) -> None:
    """Write an HTML report of a result or a study.

    The report is one self-contained file with plots; print it from a browser to get a PDF.
    """
    from planner.studies.present import opened, report

    output = output or report_name(file)
    if output.suffix.lower() in (".pdf", ".png", ".svg"):
        raise click.UsageError(
            "A report is HTML: pass -o NAME.html, and print it from a browser to get a PDF."
        )
    files.check_output(output, [file])

    with explaining_wrong_files(results=[file], has_data_option=True):
        text = report(opened(file, output, data, store))

    if files.is_stdout(output):
        click.echo(text.encode())
    else:
        files.save(output, text)
        files.say_written(output, as_json=as_json)
