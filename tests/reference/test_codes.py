"""Every error code is declared once, by a module that raises it."""

import ast
import functools
import re
from collections.abc import Iterator
from pathlib import Path
from typing import get_args

import pytest

from planner.formats.frameworks.configuration import RemarkCode
from planner.formats.registry import formats
from planner.reference.codes import KINDS, declared

ROOT = Path(__file__).parents[2]
PACKAGES = ("models", "solvers", "planner")

CODE = re.compile(r"[a-z]+(-[a-z0-9]+)*")
MAKERS = {"fault", "field_error", "add_error", "refuse", "name_each", "_input_error", "_entry"}
"""Functions whose first argument is a code, be it a single word."""
MAY_RAISE = re.compile(rf"""-[a-z0-9]+["']|code ?=|({"|".join(MAKERS)})\(""")
"""Text without which a source has no code, and need not be parsed."""
NOT_CODES = {
    *("all-linear", "all-embedding", "linear-names", "ms-swift", "heat-map", "start-up"),
    *("re-check", "re-checked", "solver-reported", "runner-up", "runners-up", "micro-batch"),
    *("deepseek-v3", "gpt-oss-20b", "gpt-oss-120b", "llama-3-8b", "mgmt-net", "what-if"),
    *("in-place", "out-of-place", "deepseek-r1", "deepseek-v4", "glm-5", "minimax-m"),
    *("causal-conv1d", "emerging-optimizers", "fast-hadamard-transform", "flash-attn"),
    *("flash-linear-attention", "mamba-ssm", "deepseek-ai", "llamafactory-cli"),
}
"""Words with a hyphen that stand alone in the sources and are no codes."""
NOT_CODES_OF = {"name", "encoding"}
"""Arguments that hold such words: names of formats and threads, encodings."""


@functools.cache
def known() -> list[str]:
    """Return the declared codes."""
    return [code.name for code in declared(ROOT)]


def sources() -> Iterator[tuple[str, ast.Module]]:
    """Yield the sources that may raise a code, each once and without its declarations."""
    for package in PACKAGES:
        for path in sorted((ROOT / package).rglob("*.py")):
            name = path.relative_to(ROOT).as_posix()
            # Pictures raise no codes; their words with hyphens are those of SVG and matplotlib.
            if (
                not name.startswith(("planner/models/", "planner/solvers/"))
                and "pictures" not in name
                and "plots" not in name
                and MAY_RAISE.search(text := path.read_text(encoding="utf-8"))
            ):
                tree = ast.parse(text)
                tree.body = [node for node in tree.body if not is_declaration(node)]
                yield name, tree


@functools.lru_cache(maxsize=1)
def nodes(tree: ast.AST) -> list[ast.AST]:
    """Return the nodes that can hold a code; `ast.walk` takes several times as long."""
    every = [tree]
    for node in every:
        if type(node) not in (ast.Name, ast.Constant):
            for value in vars(node).values():
                if isinstance(value, ast.AST):
                    every.append(value)
                elif type(value) is list:
                    every += [each for each in value if isinstance(each, ast.AST)]
    kinds = (ast.Assign, ast.Constant, ast.Call, ast.JoinedStr)
    return [node for node in every if type(node) in kinds]


def name_of(node: ast.AST) -> str | None:
    return node.id if isinstance(node, ast.Name) else None


def is_declaration(node: ast.stmt) -> bool:
    return isinstance(node, ast.Assign) and name_of(node.targets[0]) in KINDS


def texts(node: ast.AST) -> Iterator[str]:
    """Yield the text constants in an expression, both sides of a condition included."""
    if isinstance(node, ast.IfExp):
        yield from (*texts(node.body), *texts(node.orelse))
    elif isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield node.value


def raised(tree: ast.AST) -> set[str]:
    """Return the codes a source raises.

    A code stands behind `code=`, is assigned to `code`, is the first argument of one of `MAKERS`,
    or is any other text of words with hyphens.
    """
    found: set[str] = set()
    # The codes of remarks are internal: no message shows them.
    spared = (
        NOT_CODES | set(get_args(RemarkCode)) | ({kind.name for kind in formats()} - set(known()))
    )
    for node in nodes(tree):
        if isinstance(node, ast.Assign) and "code" in map(name_of, node.targets):
            found |= set(texts(node.value))
        elif isinstance(node, ast.Constant):
            found |= {text for text in texts(node) if "-" in text}
        elif isinstance(node, ast.Call):
            for keyword in node.keywords:
                if keyword.arg == "code":
                    found |= set(texts(keyword.value))
                elif keyword.arg in NOT_CODES_OF:
                    spared |= set(texts(keyword.value))
            if name_of(node.func) in MAKERS and node.args:
                found |= set(texts(node.args[0]))
            elif getattr(node.func, "attr", None) in ("encode", "decode"):
                spared |= {text for argument in node.args for text in texts(argument)}
    return {text for text in found - spared if CODE.fullmatch(text)}


def endings(tree: ast.AST) -> set[str]:
    """Return the endings of codes that are put together, as in `code=f"{what}-mismatch"`."""
    return {
        str(node.values[-1].value)
        for node in nodes(tree)
        if isinstance(node, ast.JoinedStr)
        and len(node.values) == 2
        and isinstance(node.values[-1], ast.Constant)
        and re.fullmatch(r"-[a-z]+", str(node.values[-1].value))
    } - {"-shm", "-wal", "-bit", "-experts"}  # These end names of SQLite files and number formats.


def test_codes_that_are_raised_are_those_declared() -> None:
    codes, used, ends = set(known()), {}, set()
    for name, tree in sources():
        used |= dict.fromkeys(raised(tree), name)
        ends |= endings(tree)
    undeclared = {code: name for code, name in used.items() if code not in codes}
    assert not undeclared
    never_raised = [code for code in codes - used.keys() if not code.endswith(tuple(ends))]
    assert not never_raised
    assert not [end for end in ends if not any(code.endswith(end) for code in codes)]


def test_codes_are_declared_once() -> None:
    codes = known()
    assert sorted(set(codes)) == sorted(codes)


@pytest.mark.parametrize(
    "line",
    [
        'raise fault("planted-code", "m", "f")',
        'raise refuse("planted-code", "m", "f")',
        'Issue(code="planted-code", loc=())',
        'Violation(code="known" if x else "planted-code")',
        'code = "planted-code" if x else "other"',
        'yield from name_each("planted-code", 3)',
        'table = [("planted-code", 3)]',
    ],
)
def test_the_source_scan_finds_every_way_of_raising_a_code(line: str) -> None:
    assert MAY_RAISE.search(line)
    assert "planted-code" in raised(ast.parse(line))
