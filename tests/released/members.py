"""The public members of the objects that instances, results and study runs hand out.

An object is identified by the path that reaches it, such as `run.answer`, because its class may be
renamed or moved.
"""

from collections import deque
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import networkx as nx
from pydantic import BaseModel

import planner as pl


def roots(folder: Path) -> dict[str, Any]:
    """Return a small study's run, and the instance and result of each template of a release."""
    gossip = {"problem": "gossip_rates", "topology": nx.path_graph(3)}
    run = pl.study(gossip, axes={"budget.total": [1, 2]}).run(1)
    objects = {"run": run, "case": run[0]}
    for path in sorted(folder.glob("*/template.yaml")):
        objects[f"{path.parent.name} instance"] = pl.load(path)
        objects[f"{path.parent.name} result"] = pl.Result.load(path.with_suffix(".json"))
    return objects


def handed_out(folder: Path) -> dict[str, list[str]]:
    """Return the members of one object of each of our classes, by the shortest path to it."""
    members = {}
    seen = set()
    queue = deque(roots(folder).items())
    while queue:
        path, value = queue.popleft()
        if type(value) in (list, tuple) and value:
            queue.append((f"{path}.0", value[0]))
        elif type(value).__module__.startswith("planner."):
            if type(value) not in seen:
                seen.add(type(value))
                members[path] = members_of(value)
            queue.extend((f"{path}.{name}", getattr(value, name)) for name in _links(path, value))
    return members


def members_of(value: Any) -> list[str]:
    """Return the public names of an object, without those that every pydantic model has."""
    return sorted(name for name in {*dir(value)} - {*dir(BaseModel)} if not name.startswith("_"))


def at(objects: dict[str, Any], path: str) -> Any:
    root, *steps = path.split(".")
    value = objects[root]
    for step in steps:
        value = value[0] if step == "0" else getattr(value, step)
    return value


def _links(path: str, value: Any) -> Iterator[str]:
    """Yield the members to follow. The properties of an instance lead to the solvers' arrays."""
    if path in ("run", "case"):
        yield from members_of(value)
    elif isinstance(value, BaseModel):
        yield from type(value).model_fields
    if path == "gossip_rates result":
        yield "performance"
