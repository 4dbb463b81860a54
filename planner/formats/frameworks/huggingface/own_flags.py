"""The arguments that a user's training program declares, and whether it takes Trainer's too.

Both of these forms declare `max_length` with the default 512:

    class TrainingArguments:
        max_length: int = field(default=512)

    parser.add_argument("--max-length", default=512)
"""

import ast
import re
from contextlib import suppress
from typing import NamedTuple

_ARGUMENT_CLASSES = ("Arguments", "Args", "Config")
"""How the names of classes end whose fields are arguments."""
_DATACLASS_PARSER = re.compile(r"(?:\wArgumentParser|TrlParser)\(([^)]{1,500})\)")
"""Matches `HfArgumentParser` or the like; its group 1 names the classes that are parsed."""
_LIKE_TRAINERS = re.compile(r"Train\w{0,10}Arg|(SFT|PO)Config")
"""Matches the name of a class that probably has the fields of `TrainingArguments`."""
_BUILDS_ARGUMENTS = re.compile(r"(?<!class )\b\w*(TrainingArguments|SFTConfig|POConfig)\(")
UNREADABLE = (SyntaxError, ValueError, TypeError, RecursionError, MemoryError)
"""The errors of the module `ast` for invalid or too deeply nested code."""


class Flag(NamedTuple):
    """An argument that a program declares."""

    spelling: str
    """Such as `--max-length`."""
    default: object
    """`None` unless it is a literal."""
    is_switch: bool
    """Whether it takes no value."""


def parsed_classes(code: str) -> list[str]:
    """Return the names that a program gives to its parser of dataclasses."""
    return re.findall(r"[\w.]+", " ".join(_DATACLASS_PARSER.findall(code)))


def has_only_own_flags(code: str, *, has_own_loop: bool) -> bool:
    """Return whether a program stops at, or ignores, any flag that it does not declare itself."""
    parsed = set(parsed_classes(code))
    plain = set(re.findall(r"\bclass (\w+):", code))
    derived = set(re.findall(r"\bclass (\w+)\(", code))
    if parsed and parsed <= plain:
        return True
    if any(name in derived or _LIKE_TRAINERS.search(name) for name in parsed - plain):
        return False

    may_take_others = re.search("HfArgumentParser|TrlParser|parse_known_args", code)
    uses_argparse = ".add_argument(" in code and ".parse_args(" in code and not may_take_others
    return uses_argparse or has_own_loop or bool(_BUILDS_ARGUMENTS.search(code))


def declared_flags(tree: ast.Module) -> dict[str, Flag]:
    """Return the fields of dataclasses and the arguments of `add_argument`, by their names."""
    flags = {}
    for node in ast.walk(tree):
        match node:
            case ast.ClassDef(name=name, body=body) if name.endswith(_ARGUMENT_CLASSES):
                for statement in body:
                    match statement:
                        case ast.AnnAssign(ast.Name(field), value=ast.expr() as value):
                            flags[field] = _flag(f"--{field}", value)
            case ast.Call(ast.Attribute(attr="add_argument"), [ast.Constant(str(word)), *_]):
                flags[word.lstrip("-").replace("-", "_")] = _flag(word, node)
    return flags


def _flag(spelling: str, declaration: ast.expr) -> Flag:
    """Read a declaration such as `512`, `f(default=512)` or `f(default_factory=lambda: [512])`."""
    expression = declaration
    if isinstance(declaration, ast.Call):
        for keyword in declaration.keywords:
            if keyword.arg in ("default", "default_factory"):
                expression = keyword.value
                break
    if isinstance(expression, ast.Lambda):
        expression = expression.body

    # If the expression is no literal, a switch is off, and any other default is unknown.
    is_switch = False
    default: object = None
    with suppress(*UNREADABLE):
        if is_switch := "store_true" in ast.unparse(declaration):
            default = False
        default = ast.literal_eval(expression)
    return Flag(spelling, default, is_switch)
