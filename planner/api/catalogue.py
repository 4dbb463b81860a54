"""`problems`, `methods` and `new`: what can be planned, how, and where to begin."""

import os
from pathlib import Path

from planner.catalog import Problem, get
from planner.catalog import problems as _problems
from planner.models.base.errors import refuse
from planner.solvers.contract import Method

INPUT_ERRORS = {
    "file-exists": (
        "The output file already exists.",
        "`planner new ... -o old.yaml`",
        "Choose another name.",
    ),
    "file-unwritable": (
        "The file cannot be written.",
        "a folder that does not exist",
        "Choose another location.",
    ),
}


def problems() -> tuple[Problem, ...]:
    """Return every registered problem."""
    return _problems()


def methods(problem: str) -> tuple[Method, ...]:
    """Return the methods of a problem, by its name; raises `InputError` (`problem-unknown`)."""
    return get(problem).methods()


def new(problem: str, path: str | Path | None = None) -> str:
    """Return a commented template instance; with `path`, also write it to a new file.

    A YAML file gets its JSON Schema beside it, and a first line that points editors to it.
    Raises `InputError` (`problem-unknown`; `file-exists` if there is such a file).
    """
    text = get(problem).template()
    if path is not None:
        from planner.loading.output import unwritable, write_file

        if os.path.lexists(path):
            raise refuse("file-exists", f"`{path}` exists already", "Choose another name.")
        text = with_schema_line(text, problem, Path(path))
        try:
            write_file(Path(path), text)
        except OSError as error:
            raise unwritable(Path(path), error) from None
    return text


def with_schema_line(text: str, problem: str, path: Path) -> str:
    """Write the problem's JSON Schema beside a YAML file; return `text` with a pointer to it.

    Editors that use the YAML language server then complete and explain the fields, offline. The
    text is unchanged where the schema cannot be written, or another file has its name.
    """
    from planner.api.schema import schema
    from planner.formats.json_text import json_text
    from planner.loading.output import write_file

    if path.suffix.lower() not in (".yaml", ".yml"):
        return text

    schema_path = path.with_name(f"{problem}.schema.json")
    try:
        # Only an earlier schema of this problem, recognised by its `$id`, may be overwritten.
        schema_id = f'"planner:{problem}"'.encode()
        is_ours = schema_path.is_file() and schema_id in schema_path.read_bytes()
        if os.path.lexists(schema_path) and not is_ours:
            return text
        write_file(schema_path, f"{json_text(schema(problem))}\n")
    except OSError:
        return text
    return f"# yaml-language-server: $schema=./{schema_path.name}\n{text}"
