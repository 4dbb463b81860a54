"""What a server offers: problems with their methods and formats, and the shipped examples."""

import base64
import re
from pathlib import Path

from planner.api import examples as shipped
from planner.api.exchange import applicable_exports
from planner.catalog import get, problems
from planner.formats.format import Format
from planner.formats.registry import formats
from planner.service.bodies import Binary, Example, Files, Offered, Problem
from planner.service.solves import Solved, empty_folder
from planner.service.uploads import importers

_COMMANDS = re.compile(r"^#\s+(planner (check|solve) FILE|`planner schema).*\n", re.MULTILINE)
_REFERENCE = re.compile(r"[\w./-]+\.(?:csv|np[yz]|yaml)\b")


def offered() -> list[Problem]:
    """Return every problem of the catalog."""
    return [
        Problem(
            name=problem.name,
            title=problem.title,
            summary=problem.summary,
            task=problem.task,
            methods=[
                Offered(name=one.name, summary=one.summary, proves=one.proves, options=one.options)
                for one in problem.choices()
                if one.instead is None
            ],
            exports=[
                _format(one)
                for one in sorted(formats(), key=lambda one: not one.problems)
                if one.writes and one.serves(problem.name)
            ],
            scenarios=[
                Offered(name=name, summary=summary)
                for name, _, summary in problem.scenario_summaries()
            ],
        )
        for problem in problems()
    ]


def imports() -> list[Offered]:
    """Return the formats that uploads can be in."""
    return [_format(kind) for kind in importers()]


def exports(solved: Solved) -> list[Offered]:
    """Return the formats that can hold a result, those of its own problem first."""
    with empty_folder():
        found = applicable_exports(solved.result())
    return [_format(kind) for kind in sorted(found, key=lambda kind: not kind.problems)]


def _format(kind: Format) -> Offered:
    return Offered(
        name=kind.name,
        summary=kind.summary,
        options=kind.options,
        required=kind.required,
        suffixes=kind.suffixes,
        problems=kind.problems,
    )


def examples(name: str) -> list[Example]:
    """Return the commented template of a problem, its shipped instances, and studies of these."""
    problem = get(name)
    found = [Example(file_name="template.yaml", text=_COMMANDS.sub("", problem.template()))]
    for each in (*shipped.examples(name), *shipped.examples(shipped.STUDIES)):
        text, is_study = each.path.read_text(encoding="utf-8"), each.group == shipped.STUDIES
        if not is_study or f"../{name}/" in text:
            files = _files(each.path, is_study=is_study)
            found.append(
                Example(file_name=each.path.name, text=text, files=files, is_study=is_study)
            )
    return found


def _files(path: Path, *, is_study: bool = False) -> Files:
    """Return the files that a shipped file names."""
    found: Files = {}
    for name in _REFERENCE.findall(path.read_text(encoding="utf-8")):
        other = path.parent / name
        if other.is_file() and other.suffix != ".yaml":
            found[name] = Binary(base64=base64.b64encode(other.read_bytes()).decode())
        elif other.is_file() and is_study:
            found |= {name: other.read_text(encoding="utf-8"), **_files(other)}
    return found
