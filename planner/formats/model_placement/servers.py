"""What the exports share: the models of each node, what they evict, and lines of flags."""

import logging
import math
import shlex
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np

from planner.formats.options import Options
from planner.loading.output import write_file
from planner.models.base.errors import CapabilityError
from planner.models.base.quantities import DURATION, SIZE
from planner.models.base.readable import readable
from planner.models.model_placement.instance import SLACK, Model, Node
from planner.models.model_placement.replay import routed

NODE = {"node": "the node to export (default: every node in use)"}

log = logging.getLogger(__name__)


@dataclass(frozen=True)
class Server:
    """One node of a plan; its models come pinned first, then by falling traffic."""

    name: str
    node: Node
    resident: list[Model]
    on_demand: list[Model]
    load_time: dict[str, float]
    """Seconds, by model."""
    requests: list[str]
    """The model of each replayed request that is routed to this node."""
    offset: int
    """Number of model copies on all earlier nodes."""

    @property
    def models(self) -> list[Model]:
        """All that it serves."""
        return self.resident + self.on_demand

    @cached_property
    def beside(self) -> dict[str, list[Model]]:
        """By model on demand, the residents that stay while it runs; raises `CapabilityError`."""
        return {guest.name: list(self._staying(guest)) for guest in self.on_demand}

    def _staying(self, guest: Model) -> Iterator[Model]:
        memory = ((self.node.memory or math.inf) - self.node.reserved) * SLACK - (guest.size or 0)
        slots = (self.node.slots or math.inf) - 1
        for model in self.resident:
            if (model.size or 0) <= memory and slots:
                memory -= model.size or 0
                slots -= 1
                yield model
            elif model.pinned or model.replicas:
                message = f"`{guest.name}` does not fit next to the pinned `{model.name}`"
                raise CapabilityError(f"{message}; unpin that, or plan with `spare` room")

    def swap_summary(self) -> str:
        """Return a sentence on the mean waiting if one model on demand is loaded at a time."""
        if not self.requests:
            return "No replayed request reaches this node."
        residents = {model.name for model in self.resident}
        sets = {name: {name, *(m.name for m in kept)} for name, kept in self.beside.items()}
        allowed = residents
        loaded = set(residents)
        waited = 0.0
        for name in self.requests:
            if name not in allowed:
                allowed = sets.get(name, residents)
                loaded &= allowed
            if name not in loaded:
                loaded.add(name)
                waited += self.load_time[name]
        mean = readable(waited / len(self.requests), DURATION)
        return f"Replayed with these settings, requests to this node wait {mean} on average."

    def adapter_slots(self, default: int) -> int:
        """Return the LoRA slots, `default` if the node names none; logs where they do not fit."""
        slots = self.node.slots or default
        pool = slots * max(model.size or 0 for model in self.models)
        if self.node.memory and pool > (self.node.memory - self.node.reserved) * SLACK:
            message = (
                "Every LoRA slot is as large as the largest adapter: %s slots take %s, more than "
                "`%s` has free. Plan with fewer `slots`."
            )
            log.warning(message, slots, readable(pool, SIZE), self.name)
        return slots


def servers(result: Any, instance: Any, options: Options) -> list[Server]:
    """Return the nodes asked for; raises `CapabilityError` without a plan to deploy."""
    view = instance.view
    plan = result.plan
    if plan is None or result.violations or plan.policy != "static":
        raise CapabilityError("the result has no feasible plan with fixed resident models")
    nodes = [node for node in instance.nodes for _ in range(node.count)]
    order = np.lexsort((-plan.traffic(view), view.replicas[plan.model] == 0))
    is_in_pin = view.pins.any(axis=1)
    models = [
        instance.models[at].model_copy(update={"pinned": True})
        if is_in_pin[at]
        else instance.models[at]
        for at in plan.model
    ]
    load_times = plan.load_times(view)
    asked = routed(view, plan)
    asked_node = plan.node[asked]

    def server(at: int) -> Server:
        copies = order[plan.node[order] == at]
        return Server(
            name=view.nodes[at],
            node=nodes[at],
            resident=[models[copy] for copy in copies if plan.resident[copy]],
            on_demand=[models[copy] for copy in copies if not plan.resident[copy]],
            load_time={models[copy].name: float(load_times[copy]) for copy in copies},
            requests=[models[copy].name for copy in asked[asked_node == at]],
            offset=int((plan.node < at).sum()),
        )

    used = {view.nodes[at]: at for at in sorted(set(plan.node))}
    names = [options.choice("node", list(used), "")] if "node" in options else list(used)
    return [server(used[name]) for name in names]


def write_flags(
    path: Path,
    found: list[Server],
    flags: Callable[[Server], Iterator[list[object] | str]],
    footer: Sequence[str] = (),
) -> list[Path]:
    """Write a line of quoted words per process, under a comment that names the node.

    Strings that `flags` yields and those of `footer` become comments.
    """
    rows = [row for server in found for row in (server.name, *flags(server))]
    lines = (
        f"# {row}" if isinstance(row, str) else shlex.join(map(str, row))
        for row in [*rows, *footer]
    )
    return write_file(path, "\n".join(lines) + "\n")
