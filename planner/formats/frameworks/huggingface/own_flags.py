"""The arguments that a user's training program declares, and their defaults.

Both of these forms declare `max_length` with the default 512:

    class TrainingArguments:
        max_length: int = field(default=512)

    parser.add_argument("--max-length", default=512)
"""

import ast
import re
from contextlib import suppress

_ARGUMENT_CLASSES = ("Arguments", "Args", "Config")
"""How the names of classes end whose fields are arguments."""
UNREADABLE = (SyntaxError, ValueError, TypeError, RecursionError, MemoryError)
"""The errors of the module `ast` for invalid or too deeply nested code."""


def has_only_own_flags(source: str) -> bool:
    """Return whether a program stops at any flag that it does not declare itself."""
    if parser := re.search(r"HfArgumentParser\(([^)]{1,500})\)", source):
        # An imported or derived class may have the fields of `TrainingArguments`.
        return all(f"class {name}:" in source for name in re.findall(r"[\w.]+", parser[1]))

    may_take_others = re.search("HfArgumentParser|TrlParser|parse_known_args", source)
    return ".add_argument(" in source and ".parse_args(" in source and not may_take_others


def declared_defaults(tree: ast.Module) -> dict[str, object]:
    """Return the fields of dataclasses and of `add_argument`, with a literal default or `None`."""
    declarations: dict[str, ast.expr] = {}
    for node in ast.walk(tree):
        match node:
            case ast.ClassDef(name=name, body=body) if name.endswith(_ARGUMENT_CLASSES):
                for statement in body:
                    if isinstance(statement, ast.AnnAssign) and statement.value:
                        declarations[ast.unparse(statement.target)] = statement.value
            case ast.Call(ast.Attribute(attr="add_argument"), [ast.Constant(str(flag)), *_]):
                declarations[flag.lstrip("-").replace("-", "_")] = node
    return {name: _default(declaration) for name, declaration in declarations.items()}


def _default(declaration: ast.expr) -> object:
    """Return the default in `512`, `f(default=512)` or `f(default_factory=lambda: [512])`."""
    expression = declaration
    if isinstance(declaration, ast.Call):
        for keyword in declaration.keywords:
            if keyword.arg in ("default", "default_factory"):
                expression = keyword.value
                break
    if isinstance(expression, ast.Lambda):
        expression = expression.body

    # If the expression is no literal, a switch is off, and any other default is unknown.
    default: object = None
    with suppress(*UNREADABLE):
        if "store_true" in ast.unparse(declaration):
            default = False
        default = ast.literal_eval(expression)
    return default
