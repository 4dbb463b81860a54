"""The field `pin`: its names and patterns resolved to pairs of model and node."""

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
            if known_nodes.find(f"{name}0") is not None:
                fix = f"Name one of that group, such as `{name}0`; `pinned: true` allows any node."
                issue = replace(issue, fix=fix)
            yield issue


def pin_matrix(pin: Pin, models: list[str], nodes: list[str]) -> NDArray[np.bool_]:
    """Return models x nodes: whether the model must be resident there. All names must be known."""
    row = {name: at for at, name in enumerate(models)}
    column = {name: at for at, name in enumerate(nodes)}
    unnamed = [name for name in models if name not in pin]  # A full name overrides patterns.
    pins = np.zeros((len(models), len(nodes)), bool)
    for key, targets in pin.items():
        matches = [key] if key in row else fnmatch.filter(unnamed, key)
        pins[np.ix_([row[name] for name in matches], [column[n] for n in _listed(targets)])] = True
    return pins
