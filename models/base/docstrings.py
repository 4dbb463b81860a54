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
"""Set by the command line. A program that imports us may read `FieldInfo.description` itself."""


def field_descriptions(model: "type[BaseModel]") -> dict[str, str]:
    """Return the description of each field that has one, by the key that users write."""
    docstrings: dict[str, str] = {}
    for base in reversed(model.__mro__):
        if getattr(base, "model_fields", None):
            docstrings |= _attribute_docstrings(base.__module__).get(base.__name__, {})
    return {
        info.alias or name: text
        for name, info in model.model_fields.items()
        if (text := info.description or docstrings.get(name))
    }


@functools.cache
def _attribute_docstrings(module: str) -> dict[str, dict[str, str]]:
    """Return the docstring of each annotated attribute of a module's classes; it may be empty."""
    try:
        tree = ast.parse(inspect.getsource(sys.modules[module]))
    except (KeyError, OSError, TypeError):  # A module without source, such as a notebook.
        return {}
    return {
        node.name: {
            ast.unparse(statement.target): ast.get_docstring(ast.Module([following], [])) or ""
            for statement, following in pairwise([*node.body, ast.Pass()])
            if isinstance(statement, ast.AnnAssign)
        }
        for node in ast.walk(tree)
        if isinstance(node, ast.ClassDef)
    }
