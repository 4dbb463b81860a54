"""What a server offers: problems with their methods and formats, and the shipped examples."""

import base64
import re
from collections.abc import Iterable
from pathlib import Path

from planner.api import examples as shipped
from planner.api.exchange import applicable_exports
from planner.catalog import get, problems
from planner.formats.format import Format
from planner.formats.registry import formats
from planner.service.bodies import Binary, Example, Files, Offered, Problem, ProblemTitle
from planner.service.solves import Solved
from planner.service.uploads import importers
from planner.service.workspace import empty_folder

# For example, a line that begins with `#   planner solve FILE`.
_COMMAND_COMMENTS = re.compile(
    r"^#\s+(planner (check|solve) FILE|`planner schema).*\n", re.MULTILINE
)
"""The comments of a template that quote commands, which a user of the page does not need."""
_FILE_NAME = re.compile(r"[\w./-]+\.(?:csv|np[yz]|yaml)\b")
"""A file name in the text of an instance or a study, such as `../rcpsp/small.yaml`."""


def titles() -> list[ProblemTitle]:
    """Return the title of every problem, without importing any."""
    return [
        ProblemTitle(name=problem.name, title=problem.title, summary=problem.summary)
        for problem in problems()
    ]


def offered() -> list[Problem]:
    """Return every problem of the catalog."""
    entries = []
    for problem in problems():
        methods = [
            Offered(
                name=method.name,
                summary=method.summary,
                proves=method.proves,
                options=method.options,
            )
            for method in problem.choices()
            if method.instead is None  # Leaves out aliases, which run another method instead.
        ]
        export_formats = [
            _offered_format(kind)
            for kind in _specific_first(formats())
            if kind.writes and kind.serves(problem.name)
        ]
        scenarios = [
            Offered(name=name, summary=summary) for name, _, summary in problem.scenario_summaries()
        ]
        entries.append(
            Problem(
                name=problem.name,
                title=problem.title,
                summary=problem.summary,
                task=problem.task,
                methods=methods,
                exports=export_formats,
                scenarios=scenarios,
            )
        )
    return entries


def imports() -> list[Offered]:
    """Return the formats that uploads can be in."""
    return [_offered_format(kind) for kind in importers()]


def exports(solved: Solved) -> list[Offered]:
    """Return the formats that can hold a result, those of its own problem first."""
    with empty_folder():  # A temporary working folder, so that no path of the server is exposed.
        applicable = applicable_exports(solved.result())
    return [_offered_format(kind) for kind in _specific_first(applicable)]


def _specific_first(kinds: Iterable[Format]) -> list[Format]:
    """Sort the formats of particular problems before those that serve every problem."""
    return sorted(kinds, key=lambda kind: not kind.problems)


def _offered_format(kind: Format) -> Offered:
    return Offered(
        name=kind.name,
        summary=kind.summary,
        options=kind.options,
        required=kind.required,
        file_options=kind.file_options,
        suffixes=kind.suffixes,
        problems=kind.problems,
    )


def examples(name: str) -> list[Example]:
    """Return the commented template of a problem, its shipped instances, and studies of these."""
    template = _COMMAND_COMMENTS.sub("", get(name).template())
    entries = [Example(file_name="template.yaml", text=template)]

    for example in (*shipped.examples(name), *shipped.examples(shipped.STUDIES)):
        text = example.path.read_text(encoding="utf-8")
        is_study = example.group == shipped.STUDIES
        # The studies of all problems share a folder. Their instance is a file there, or inline.
        if is_study and not re.search(rf"\.\./{name}/|\bproblem: {name}\b", text):
            continue

        files = _named_files(example.path, is_study=is_study)
        entries.append(
            Example(file_name=example.path.name, text=text, files=files, is_study=is_study)
        )
    return entries


def _named_files(path: Path, *, is_study: bool = False) -> Files:
    """Return the data files that a shipped file names; for a study, its instances too."""
    files: Files = {}
    for name in _FILE_NAME.findall(path.read_text(encoding="utf-8")):
        target = path.parent / name
        if not target.is_file():
            continue

        # A YAML file that a study names is an instance, which may name data files in turn.
        if target.suffix != ".yaml":
            files[name] = Binary(base64=base64.b64encode(target.read_bytes()).decode())
        elif is_study:
            files[name] = target.read_text(encoding="utf-8")
            files |= _named_files(target)
    return files
