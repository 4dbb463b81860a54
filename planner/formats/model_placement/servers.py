"""A model placement node by node, as the exports for vLLM, SGLang and llama-swap need it.

`Server` says which residents an on-demand load evicts, and simulates the waiting that results.
*Pinned* residents may not be evicted. `write_flags` writes the command-line flags of all nodes.
"""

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
from planner.models.model_placement.instance import Model, Node
from planner.models.model_placement.replay import route_requests
from planner.models.model_placement.view import ROUNDING_FACTOR

NODE = {"node": "the node to export (default: every node in use)"}

log = logging.getLogger(__name__)


@dataclass(frozen=True)
class Server:
    """One node of a plan; its lists have pinned models first, then the most requested."""

    name: str
    node: Node
    resident: list[Model]
    on_demand: list[Model]
    pinned: set[str]
    """The models that may not be evicted."""
    load_time: dict[str, float]
    """Seconds, by model."""
    requests: list[str]
    """The model of each replayed request that is routed to this node."""
    earlier_copies: int
    """Number of model copies on all earlier nodes."""

    @property
    def models(self) -> list[Model]:
        """All models of the node, resident ones first."""
        return self.resident + self.on_demand

    @cached_property
    def residents_beside(self) -> dict[str, list[Model]]:
        """By on-demand model, the residents that stay while it runs; raises `CapabilityError`."""
        return {model.name: self._residents_that_fit_beside(model) for model in self.on_demand}

    def _residents_that_fit_beside(self, loaded: Model) -> list[Model]:
        # `slots` limits the models that are loaded at once, and `reserved` memory holds none. A
        # missing limit is infinite.
        usable_memory = ((self.node.memory or math.inf) - self.node.reserved) * ROUNDING_FACTOR
        free_memory = usable_memory - loaded.loaded_size
        free_slots = (self.node.slots or math.inf) - 1

        staying = []
        for model in self.resident:
            if model.loaded_size <= free_memory and free_slots > 0:
                free_memory -= model.loaded_size
                free_slots -= 1
                staying.append(model)
            elif model.name in self.pinned:
                message = f"`{loaded.name}` does not fit next to the pinned `{model.name}`"
                raise CapabilityError(f"{message}; unpin that, or plan with `spare` room")
        return staying

    def swap_summary(self) -> str:
        """Return a sentence on the mean waiting if one on-demand model is loaded at a time."""
        if not self.requests:
            return "No replayed request reaches this node."

        # The models that may be loaded together: all residents, or one on-demand model with the
        # residents that fit beside it.
        residents = {model.name for model in self.resident}
        group_of = {}
        for name, staying in self.residents_beside.items():
            group_of[name] = {name} | {model.name for model in staying}

        # A request from outside the current group switches the group, and evicts all non-members.
        group = residents
        loaded = set(residents)
        waited = 0.0
        for name in self.requests:
            if name not in group:
                group = group_of.get(name, residents)
                loaded &= group
            if name not in loaded:
                loaded.add(name)
                waited += self.load_time[name]

        mean = readable(waited / len(self.requests), DURATION)
        return f"Replayed with these settings, requests to this node wait {mean} on average."

    def adapter_slots(self, default: int) -> int:
        """Return the node's LoRA slots, or else `default`; warn if they exceed its memory."""
        slots = self.node.slots or default
        slot_memory = slots * max(model.size or 0 for model in self.models)
        memory = self.node.memory
        if memory and slot_memory > (memory - self.node.reserved) * ROUNDING_FACTOR:
            message = (
                "Every LoRA slot is as large as the largest adapter: %s slots take %s, more than "
                "`%s` has free. Plan with fewer `slots`."
            )
            log.warning(message, slots, readable(slot_memory, SIZE), self.name)
        return slots


def servers(result: Any, instance: Any, options: Options) -> list[Server]:
    """Return the node that the option `node` names, or else every node in use.

    Raises `CapabilityError` if the result has no plan that can be deployed.
    """
    view = instance.view
    plan = result.plan
    # Under the other policy, `lru`, the residents are only the initial state.
    if plan is None or result.violations or plan.policy != "static":
        raise CapabilityError("the result has no feasible plan with fixed resident models")

    # Each of the fields `pinned`, `replicas` and `pin` counts towards a model's required replicas.
    is_pinned = view.replicas > 0
    pinned = {instance.models[index].name for index in np.flatnonzero(is_pinned)}

    # The arrays of the plan have an entry per copy.
    model_of_copy = [instance.models[index] for index in plan.model]
    busiest_first = np.argsort(-plan.traffic(view), kind="stable")
    goes_first = is_pinned[plan.model[busiest_first]]
    copy_order = np.concatenate([busiest_first[goes_first], busiest_first[~goes_first]])

    load_times = plan.load_times(view)
    copy_of_request = route_requests(view, plan)
    node_of_request = plan.node[copy_of_request]

    # An entry of `instance.nodes` stands for `count` identical nodes.
    nodes = [node for node in instance.nodes for _ in range(node.count)]

    def server(node: int) -> Server:
        copies = copy_order[plan.node[copy_order] == node]
        requested_copies = copy_of_request[node_of_request == node]
        return Server(
            name=view.nodes[node],
            node=nodes[node],
            resident=[model_of_copy[copy] for copy in copies if plan.resident[copy]],
            on_demand=[model_of_copy[copy] for copy in copies if not plan.resident[copy]],
            pinned=pinned,
            load_time={model_of_copy[copy].name: float(load_times[copy]) for copy in copies},
            requests=[model_of_copy[copy].name for copy in requested_copies],
            earlier_copies=int((plan.node < node).sum()),
        )

    used_nodes = {view.nodes[node]: node for node in sorted(set(plan.node))}
    if "node" in options:
        name = options.choice("node", list(used_nodes), "")
        return [server(used_nodes[name])]
    return [server(node) for node in used_nodes.values()]


def write_flags(
    path: Path,
    nodes: list[Server],
    flags: Callable[[Server], Iterator[list[object] | str]],
    footer: Sequence[str] = (),
) -> list[Path]:
    """Write the flags of each node, under a comment with its name.

    `flags` yields a list of arguments for each process, and a string for each comment. The strings
    in `footer` are comments at the end of the file.
    """
    lines = []
    for server in nodes:
        lines.append(f"# {server.name}")
        for item in flags(server):
            if isinstance(item, str):
                lines.append(f"# {item}")
            else:
                lines.append(shlex.join(map(str, item)))

    lines += [f"# {comment}" for comment in footer]
    return write_file(path, "\n".join(lines) + "\n")
