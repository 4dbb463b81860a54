"""The arguments that a user's training program declares, and their defaults; it is only parsed."""

import ast
import re
import warnings
from contextlib import suppress

_LONGEST = 300_000
_UNREADABLE = (SyntaxError, ValueError, TypeError, RecursionError, MemoryError)


def has_only_own_flags(source: str) -> bool:
    """Return whether a program stops at any flag that it does not declare itself."""
    if parser := re.search(r"HfArgumentParser\(([^)]{1,500})\)", source):
        # An imported or derived class may have the fields of `TrainingArguments`.
        return all(f"class {name}:" in source for name in re.findall(r"[\w.]+", parser[1]))
    is_open = re.search("HfArgumentParser|TrlParser|parse_known_args", source)
    return ".add_argument(" in source and ".parse_args(" in source and not is_open


def declared_defaults(source: str) -> dict[str, object]:
    """Return the fields of dataclasses and of `add_argument`, with a literal default or `None`."""
    nodes: list[ast.AST] = []
    with suppress(*_UNREADABLE), warnings.catch_warnings(action="ignore"):
        nodes = list(ast.walk(ast.parse(source[:_LONGEST])))
    declared: dict[str, ast.expr] = {}
    for node in nodes:
        match node:
            case ast.ClassDef(name=name, body=body) if name.endswith(
                ("Arguments", "Args", "Config")
            ):
                fields = (each for each in body if isinstance(each, ast.AnnAssign))
                declared |= {ast.unparse(x.target): x.value for x in fields if x.value}
            case ast.Call(ast.Attribute(attr="add_argument"), [ast.Constant(str(flag)), *_]):
                declared[flag.lstrip("-").replace("-", "_")] = node
    defaults: dict[str, object] = dict.fromkeys(declared)
    for name, value in declared.items():
        keywords = value.keywords if isinstance(value, ast.Call) else []
        default = next(
            (x.value for x in keywords if x.arg in ("default", "default_factory")), value
        )
        literal = default.body if isinstance(default, ast.Lambda) else default
        with suppress(*_UNREADABLE):
            if "store_true" in ast.unparse(value):
                defaults[name] = False
            defaults[name] = ast.literal_eval(literal)
    return defaults
