"""Writes down what users of this version have: `python tests/released/record.py`.

A folder with the version's number gets each problem's template, its result, and the public surface:
names with parameters, verbs with flags, methods and formats with options, and the members of the
objects that they hand out. `test_released.py` opens it in every later version.
"""

import inspect
import json
from pathlib import Path
from typing import Any

import click
from members import handed_out

import planner as pl
from planner.api.schema import schema_kinds
from planner.catalog import problems
from planner.cli.main import VERBS, main
from planner.formats.registry import formats

HERE = Path(__file__).parent


def surface() -> dict[str, dict[str, list[str]]]:
    """Return every public name with what may be given to it or read from it."""
    context = click.Context(main)
    verbs = {"planner": main} | {verb: main.get_command(context, verb) for verb in VERBS}
    for verb, group in list(verbs.items())[1:]:
        verbs |= {f"{verb} {name}": own for name, own in getattr(group, "commands", {}).items()}
    return {
        "names": {name: _members(getattr(pl, name)) for name in pl.__all__},
        "verbs": {verb: _flags(command) for verb, command in verbs.items()},
        "methods": {
            f"{problem.name} {method.name}": sorted(method.options)
            for problem in problems()
            for method in pl.methods(problem.name)
        },
        "formats": {
            f"{way} {kind.name}": sorted((*kind.problems, *kind.suffixes, *kind.options))
            for way in ("read", "write")
            for kind in formats()
            if getattr(kind, way)
        },
        "schemas": {kind: [] for kind in schema_kinds()},
    }


def _members(value: Any) -> list[str]:
    if inspect.isclass(value):
        fields = getattr(value, "model_fields", getattr(value, "__dataclass_fields__", {}))
        return sorted({*fields, *(name for name in dir(value) if not name.startswith("_"))})
    return list(inspect.signature(value).parameters) if callable(value) else []


def _flags(command: click.Command | None) -> list[str]:
    assert command is not None
    found = {flag for option in command.params for flag in (*option.opts, *option.secondary_opts)}
    kinds = (option.type for option in command.params)
    choices = {
        str(word) for kind in kinds if isinstance(kind, click.Choice) for word in kind.choices
    }
    return sorted(found | choices)


def record(folder: Path) -> None:
    """Fill a folder with the surface, with the templates, and with a result of each."""
    folder.mkdir()
    (folder / "surface.json").write_text(json.dumps(surface(), indent=1) + "\n", encoding="utf-8")
    for problem in problems():
        path = folder / problem.name / "template.yaml"
        path.parent.mkdir()
        path.write_text(problem.template(), encoding="utf-8")
        pl.solve(problem.template()).save(path.with_suffix(".json"))

    members = json.dumps(handed_out(folder), indent=1)
    (folder / "members.json").write_text(members + "\n", encoding="utf-8")


if __name__ == "__main__":
    record(HERE / pl.__version__)
