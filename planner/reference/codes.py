"""The codes of errors, violations and reasons, as the modules that raise them declare them.

A module says of each code what it means, gives an example, and suggests a fix:

    INPUT_ERRORS = {
        "loop": ("A link joins a node to itself.", "`{a: x, b: x}`", "Name two nodes."),
    }

These tables are parsed from the source files, without importing them. The manual lists the meaning
of every code, but the fix only for warnings, because an error's message states its own fix.
"""

import ast
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

KINDS = {
    "INPUT_ERRORS": "Input errors",
    "VIOLATIONS": "Constraint violations",
    "CLAIMS": "Verification failures",
    "REASONS": "Reasons",
    "WARNINGS": "Warnings",
    "CAUTIONS": "Notices",
    "ENDS": "Failures that end a command without a result",
}
"""Names of the tables, and their headings on a page, in its order."""


@dataclass(frozen=True, slots=True)
class Code:
    """One code, and the module that declares it (a path inside the checkout)."""

    name: str
    kind: str
    module: str
    meaning: str
    example: str
    remedy: str = ""


def declared(root: Path) -> Iterator[Code]:
    """Yield every code that the sources under `root` declare, by module."""
    packages = ("models", "solvers", "planner")
    paths = [path for package in packages for path in _sources(root / package)]
    for path in sorted(paths):
        module = path.relative_to(root).as_posix()
        text = path.read_text(encoding="utf-8")
        # Parsing is slow, and most files have no table.
        if not any(f"\n{kind} = {{" in text for kind in KINDS):
            continue

        for statement in ast.parse(text).body:
            if not isinstance(statement, ast.Assign):
                continue
            variable = ast.unparse(statement.targets[0])
            if variable in KINDS:
                for name, texts in ast.literal_eval(statement.value).items():
                    yield Code(name, variable, module, *texts)


def code_lines(codes: list[Code]) -> Iterator[str]:
    """Yield a Markdown section for each kind among the codes."""
    for kind, heading in KINDS.items():
        codes_of_kind = [code for code in codes if code.kind == kind]
        if not codes_of_kind:
            continue
        yield f"### {heading}\n"
        for code in sorted(codes_of_kind, key=lambda code: code.name):
            advice = code.remedy if kind == "WARNINGS" else ""
            yield f"- `{code.name}`: {code.meaning} {advice}".rstrip()
        yield ""


def _sources(package: Path) -> Iterator[Path]:
    """Yield the source files of a package, without following the links in `planner/`."""
    for path in package.rglob("*.py"):
        # `planner/models` and `planner/solvers` are links to the other two packages.
        folder = path.relative_to(package).parts[0]
        is_linked = package.name == "planner" and folder in ("models", "solvers")
        if not is_linked:
            yield path
