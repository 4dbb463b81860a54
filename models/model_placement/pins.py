"""The field `pin`, with its names and patterns resolved to pairs of model and node.

Each key is a model's name or a shell pattern. Its value lists the nodes on which the matching
models must be resident:

    pin: {chat: gpu0, "sql-*": [gpu0, gpu1]}
"""

import fnmatch
from collections.abc import Iterator, Mapping
from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from planner.models.base.errors import Issue
from planner.models.topologies.naming import Naming, unknown_node

Pin = Mapping[str, str | tuple[str, ...]]


def _listed(nodes: str | tuple[str, ...]) -> tuple[str, ...]:
    return (nodes,) if isinstance(nodes, str) else nodes


def unknown_names(pin: Pin, models: list[str], nodes: list[str]) -> Iterator[Issue]:
    """Yield an error for each key that matches no model, and for each unknown node."""
    known_models = Naming(models, "")
    known_nodes = Naming(nodes, "")
    for key, targets in pin.items():
        if known_models.find(key) is None and not fnmatch.filter(models, key):
            yield unknown_node(("pin", key), key, "model", known_models)

        for name in _listed(targets):
            if known_nodes.find(name) is not None:
                continue
            issue = unknown_node(("pin", key), name, "node", known_nodes)

            # The nodes of an entry with a `count` are named by its name and an index.
            if known_nodes.find(f"{name}0") is not None:
                fix = f"Name one of that group, such as `{name}0`; `pinned: true` allows any node."
                issue = replace(issue, fix=fix)
            yield issue


def pin_matrix(pin: Pin, models: list[str], nodes: list[str]) -> NDArray[np.bool_]:
    """Return models x nodes: whether the model must be resident there. All names must be known."""
    row_of = {name: row for row, name in enumerate(models)}
    column_of = {name: column for column, name in enumerate(nodes)}

    # Patterns do not apply to a model that has an entry under its full name.
    without_entry = [name for name in models if name not in pin]

    pins = np.zeros((len(models), len(nodes)), bool)
    for key, targets in pin.items():
        matches = [key] if key in row_of else fnmatch.filter(without_entry, key)
        rows = [row_of[name] for name in matches]
        columns = [column_of[name] for name in _listed(targets)]
        pins[np.ix_(rows, columns)] = True
    return pins
