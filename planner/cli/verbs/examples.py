"""`planner examples`: list the shipped instances and studies, or copy one."""

import os
from pathlib import Path

import click

from planner.cli import complete, files, show
from planner.cli.options import verb
from planner.models.base.errors import refuse


@verb("examples", "", "flow_splitting", "flow_splitting/training_pod", "studies/which_link -o wan")
@click.argument(
    "name", required=False, metavar="[PROBLEM[/NAME]]", shell_complete=complete.examples
)
@click.option(
    "-o",
    "--output",
    type=click.Path(path_type=Path, file_okay=False),
    metavar="FOLDER",
    help="Folder to copy into, created if needed; by default the current one.",
)
@click.option("--force", is_flag=True, help="Overwrite files that differ from the example's.")
def command(*, name: str | None, output: Path | None, force: bool, as_json: bool) -> None:
    """List the example instances and studies, or copy one.

    Without an argument, it lists each core problem's template, a paper's case and one of real size.
    PROBLEM lists all examples of one problem, `studies` the studies, and `fabrics` the dumps to
    import. PROBLEM/NAME copies the example and the files that it needs.
    """
    group, _, stem = (name or "").partition("/")
    if name is not None and stem:
        _copy(name, output or Path(), force=force, as_json=as_json)
    elif output is not None or force:
        message = "-o and --force need the example to copy, as PROBLEM/NAME."
        raise click.UsageError(message, click.get_current_context())
    else:
        _list(group, as_json=as_json)


def _list(group: str, *, as_json: bool) -> None:
    """List the examples of one group (a problem, `studies` or `fabrics`), or an overview."""
    from planner.api.examples import LEADING, examples, groups, leading

    if as_json:
        group_names = [group] if group else groups()
        selected = [each for name in group_names for each in examples(name)]
        show.document([{"name": each.name, "summary": each.summary()} for each in selected])
        return

    # Each core problem, a key of `LEADING`, has a few leading examples to start from.
    if group:
        listed = dict.fromkeys(leading(group) + examples(group))  # Each once, leading ones first.
        rows = [(each.path.stem, each.summary()) for each in listed]
        show.table(("example", "description"), rows, drop=())
        show.line()
    else:
        for problem in LEADING:
            rows = [(each.path.stem, each.summary()) for each in leading(problem)]
            show.table((problem, "description"), rows, drop=())
            show.line()
        show.wrapped(", ".join(name for name in groups() if name not in LEADING), "others: ")
        show.line(f"list all: {show.command('examples', 'PROBLEM')}")
    show.line(f"copy one: {show.command('examples', (group or 'PROBLEM') + '/NAME')}")


def _copy(name: str, folder: Path, *, force: bool, as_json: bool) -> None:
    """Copy an example; if one of its files would overwrite other content, copy nothing."""
    from planner.api.examples import FABRICS, STUDIES, example
    from planner.loading.output import write_files

    chosen = example(name)
    contents = {folder / file: content for file, content in chosen.files().items()}
    main_file = next(iter(contents))  # The example comes before the files that it needs.

    try:
        to_write = {}
        for path, content in contents.items():
            is_identical = path.is_file() and path.read_bytes() == content
            if not is_identical:
                to_write[path] = content
        for path in to_write:
            if os.path.lexists(path) and not force:
                message = f"`{path}` already exists and differs from the example's file"
                fix = "Choose another folder with -o, or pass --force to overwrite it."
                raise refuse("file-exists", message, fix, path=str(path))
        folder.mkdir(parents=True, exist_ok=True)
        write_files(to_write)
    except OSError as error:
        raise files.unwritable(main_file, error) from None

    if as_json:
        show.document({"name": chosen.name, "files": [str(path) for path in contents]})
        return

    if chosen.group == STUDIES:
        next_command = show.command("study", "run", main_file)
    elif chosen.group == FABRICS:
        next_command = show.command("import", main_file)
    else:
        next_command = show.command("solve", main_file)
    show.wrapped(", ".join(map(str, contents)), "wrote ")
    show.line(f"next: {next_command}")
