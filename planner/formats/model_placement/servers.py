"""What the exports share: the models of each node, and lines of flags."""

import shlex
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from planner.formats.options import Options
from planner.loading.output import write_file
from planner.models.base.errors import CapabilityError
from planner.models.model_placement.instance import Model, Node

NODE = {"node": "Name of the node to write; default: every node in use."}


@dataclass(frozen=True, slots=True)
class Server:
    """One node of a plan; its models come pinned first, then by falling traffic."""

    node: Node
    resident: list[Model]
    on_demand: list[Model]

    @property
    def models(self) -> list[Model]:
        """All that it serves."""
        return self.resident + self.on_demand


def servers(result: Any, instance: Any, options: Options) -> dict[str, Server]:
    """Return the nodes asked for, by name; raises `CapabilityError` without a plan to deploy."""
    view, plan = instance.view, result.plan
    if plan is None or result.violations or plan.policy != "static":
        raise CapabilityError("the result has no fixed residents that keep the limits")
    nodes, traffic = [n for n in instance.nodes for _ in range(n.count)], plan.traffic(view)
    found = {view.nodes[at]: Server(nodes[at], [], []) for at in sorted(set(plan.node))}
    for at in (-traffic - 2 * (view.replicas[plan.model] > 0)).argsort(kind="stable"):
        server, model = found[view.nodes[plan.node[at]]], instance.models[plan.model[at]]
        (server.resident if plan.resident[at] else server.on_demand).append(model)
    names = [options.choice("node", list(found), "")] if "node" in options else list(found)
    return {name: found[name] for name in names}


def write_flags(
    path: Path, found: dict[str, Server], flags: Callable[[Server], Iterator[list[object]]]
) -> list[Path]:
    """Write a line of quoted words per process, under a comment that names the node."""
    lines = []
    for name, server in found.items():
        lines += [f"# {name}", *(shlex.join(map(str, words)) for words in flags(server))]
    return write_file(path, "\n".join(lines) + "\n")
