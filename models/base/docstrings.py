"""Field descriptions from attribute docstrings, read when a schema or a message needs them.

pydantic's `use_attribute_docstrings` parses every class on import: a fifth of start-up.
"""

import ast
import functools
import inspect
import sys
import threading
from itertools import pairwise
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pydantic import BaseModel

deferred = threading.Event()
"""Set by the command line, to turn pydantic's parsing off. It stays on in a user's program, which
may read `FieldInfo.description` itself."""


def field_descriptions(model: "type[BaseModel]") -> dict[str, str]:
    """Return the description of each field that has one, by the key that users write."""
    docstrings: dict[str, str] = {}
    for base in reversed(model.__mro__):
        if getattr(base, "model_fields", None):
            docstrings |= _attribute_docstrings(base.__module__).get(base.__name__, {})

    descriptions = {}
    for name, info in model.model_fields.items():
        text = info.description or docstrings.get(name)
        if text:
            descriptions[info.alias or name] = text
    return descriptions


@functools.cache
def _attribute_docstrings(module: str) -> dict[str, dict[str, str]]:
    """Return the attribute docstrings of a module, by class name and then attribute name."""
    try:
        tree = ast.parse(inspect.getsource(sys.modules[module]))
    except (KeyError, OSError, TypeError):  # A module without source, such as a notebook.
        return {}
    classes = (node for node in ast.walk(tree) if isinstance(node, ast.ClassDef))
    return {node.name: _docstrings_in_class(node) for node in classes}


def _docstrings_in_class(node: ast.ClassDef) -> dict[str, str]:
    """Return the string that follows each annotated attribute; it is empty if none follows."""
    docstrings = {}
    for statement, following in pairwise([*node.body, ast.Pass()]):
        if isinstance(statement, ast.AnnAssign):
            # As the first statement of a module, a string is read and dedented as a docstring.
            text = ast.get_docstring(ast.Module([following], []))
            docstrings[ast.unparse(statement.target)] = text or ""
    return docstrings
