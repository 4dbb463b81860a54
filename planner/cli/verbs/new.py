"""`planner new`: a commented instance to begin with."""

from pathlib import Path

from planner.cli import files
from planner.cli.options import force_option, output_option, problem_argument, verb


@verb("new", "flow_splitting -o fabric.yaml")
@problem_argument
@output_option("Instance file to write; by default stdout.")
@force_option
def command(*, problem: str, output: Path | None, force: bool, as_json: bool) -> None:
    """Write a commented instance file to start from.

    The template can be solved unchanged; edit it to describe your system. Its JSON Schema is
    written next to a YAML file, for completion in editors.
    """
    import planner as pl
    from planner.api.catalogue import with_schema_line

    if files.is_stdout(output):
        output = None
    if output is not None:
        if force:
            files.check_output(output)
        else:
            files.check_new(output)

    text = pl.new(problem)
    if output is not None:
        text = with_schema_line(text, problem, output)

    file = None if output is None else str(output)
    document = {"problem": problem, "file": file, "text": text} if as_json else None
    files.hand_over(text, output, document, next_subcommand="solve")
