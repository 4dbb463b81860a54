"""`planner import`: a file of another tool becomes an instance."""

import json
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from planner.cli import complete, files
from planner.cli.options import force_option, output_option, own_options, set_option, verb
from planner.cli.values import named_values

if TYPE_CHECKING:
    from planner.loading.output import Content


@verb(
    "import",
    "",
    "astra-sim fabric.txt -o fabric.yaml",
    "topohub sndlib/polska -o polska.yaml --set name=polska",
)
@click.argument("format", required=False, shell_complete=complete.formats_to_read)
@click.argument("source", required=False)
@output_option("Where the instance goes; by default to stdout.")
@own_options("format")
@set_option
@force_option
def command(
    *,
    format: str | None,
    source: str | None,
    output: Path | None,
    options: tuple[str, ...],
    overrides: tuple[str, ...],
    force: bool,
    as_json: bool,
) -> None:
    """Turn a file of another tool into an instance.

    Without arguments the formats are listed. SOURCE is a file, or a name where the format knows
    some. What the file cannot say, such as a workload, is filled in with a default and marked by a
    comment.
    """
    if format is None:
        from planner.cli.format_list import list_formats

        list_formats("reads", as_json=as_json)
        return
    if source is None:
        from planner.cli.format_list import missing

        raise missing("argument 'SOURCE'", format)
    if files.is_stdout(output):
        output = None
    if output is not None:
        files.check_output(output, [Path(source)])
        if not force:
            files.check_new(output)
    text, data, arrays = _read(format, source, options, overrides, output)
    beside = _arrays_output(arrays, output, Path(source), force=force) if arrays else None
    if output is not None and output.suffix.lower() == ".json":
        text = json.dumps(data, indent=1, ensure_ascii=False, default=str) + "\n"
    file = None if output is None else str(output)
    document = {"format": format, "file": file, "data": data} if as_json else None
    files.hand_over(text, output, document, following="check", beside=beside)


def _read(
    format: str,
    source: str,
    options: tuple[str, ...],
    overrides: tuple[str, ...],
    output: Path | None,
) -> tuple[str, dict[str, object], dict[str, Any]]:
    """Return the instance as YAML text and as data, the overrides applied, and its long arrays."""
    import planner as pl
    from planner.formats.yaml_writer import InstanceData, arrays_file, instance_text, split_arrays
    from planner.loading import override

    whole = pl.import_(format, source, named_values(options))
    read, arrays = split_arrays(whole, arrays_file(output or Path()).name)
    data = override(read, overrides) if overrides else dict(read)
    text = instance_text(InstanceData(data, header=read.header, comments=read.comments))
    return text, data, arrays


def _arrays_output(
    arrays: dict[str, Any], output: Path | None, source: Path, *, force: bool
) -> "dict[Path, Content]":
    """Return the file of long arrays that goes beside the instance, if it may be written."""
    from planner.formats.yaml_writer import arrays_file, arrays_output

    if output is None or (output.exists() and not output.is_file()):
        raise click.UsageError("The arrays of this source go beside the instance: give `-o FILE`.")
    path = arrays_file(output)
    files.check_output(path, [source])
    if not force:
        files.check_new(path)
    return arrays_output(output, arrays)
