"""Advice for a server that does not fit: a lower precision, fewer slots or more nodes.

Each advised change was evaluated by `has_headroom`. `view.gpus` counts the working GPUs, and
`topology.gpus` includes failed ones.
"""

import bisect
import math
from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from planner.models.base.readable import counted
from planner.models.descriptions.number_formats import has_width
from planner.models.expert_placement.costs.memory import slots_setting
from planner.models.expert_placement.costs.sglang_settings import (
    USUAL_SHARE,
    has_headroom,
    server_of,
)
from planner.models.expert_placement.input.engine_support import family_of
from planner.models.expert_placement.view import View


def memory_fix(view: View) -> str:
    """Return a sentence, without its full stop, on the changes with which the server fits."""
    workload = view.fields.workload
    server = server_of(view)
    goal = f"fit the weights with {100 * (1 - USUAL_SHARE):.0f} % of the memory free"
    if workload.running_requests and server.cache_requests is not None:
        goal = "hold the requests"
    elif server.starts and server.held_context < 1:
        goal = "hold a request"
    elif not server.starts and server.weights <= USUAL_SHARE * server.memory:
        goal = "start the server"
    elif workload.phase != "both" and workload.tokens_per_pass:
        goal = "hold the pass"
    return f"To {goal}, {_fitting_changes(view)}"


def _fitting_changes(view: View) -> str:
    """Return advice on how to fit, such as "use `limits.extra_slots: 1`"."""
    model = view.model
    family = family_of(model.name)
    weight_bytes = model.bytes_per_weight

    # No narrower checkpoint is known to run, so the advice concerns the size of the deployment.
    if family is None or family.bytes_per_weight >= weight_bytes:
        return _resize_advice(view)
    if not family.is_published_for(view.fields.topology.gpu_generation):
        return _resize_advice(view)
    if has_width(family.precision, weight_bytes):  # The two differ only in their scales.
        return _resize_advice(view)

    # The published precision may be enough on its own. Otherwise it needs a resize as well.
    setting = f"`model.bytes_per_weight: {family.scaled_bytes_per_weight:g}`"
    fix = f"set {setting} ({model.name} is published in {family.precision})"
    published = {"bytes_per_weight": family.scaled_bytes_per_weight, "weight_format": None}
    published_view = replace(view, model=model.model_copy(update=published))
    if has_headroom(published_view):
        return f"{fix}, or {_resize_advice(view)}"
    return f"{fix} and {_resize_advice(published_view)}"


def _resize_advice(view: View) -> str:
    """Return advice to use fewer slots on the same GPUs or, if that is not enough, more nodes."""
    topology = view.fields.topology
    spare_slots = view.slots - math.ceil(view.experts / view.gpus)
    if slots := _most_slots([view], spare_slots):
        return f"use {slots_setting(view, topology.gpus, slots)}"

    gpus_per_node = topology.gpus // topology.nodes
    for added_nodes in range(1, math.ceil((view.experts - view.gpus) / gpus_per_node) + 1):
        # The range ends at one expert per GPU, beyond which more GPUs save no weights.
        if slots := _most_slots(list(_enlarged(view, added_nodes)), spare_slots):
            nodes = topology.nodes + added_nodes
            size = f"{counted(nodes * gpus_per_node, 'GPU')} in {counted(nodes, 'node')}"
            return f"use {size} with {slots_setting(view, nodes * gpus_per_node, slots)}"
    return "use GPUs with more memory"


def _most_slots(views: list[View], spare_slots: int) -> int | None:
    """Return the most slots per GPU, with up to `spare_slots`, with which all `views` fit."""

    def is_too_many(slots: int) -> bool:
        return not all(has_headroom(replace(view, slots=slots)) for view in views)

    fewest = math.ceil(views[0].experts / views[0].gpus)
    choices = range(fewest, fewest + spare_slots + 1)
    fitting = choices[: bisect.bisect_left(choices, True, key=is_too_many)]
    return max(fitting, default=None)


def _enlarged(view: View, added_nodes: int) -> Iterator[View]:
    """Yield the view with more nodes, for each answer to whether DeepEP runs there.

    Only the sizes that decide the memory are changed.
    """
    topology = view.fields.topology
    gpus_per_node = topology.gpus // topology.nodes
    added = np.arange(added_nodes * gpus_per_node)
    sizes = {"gpus": topology.gpus + len(added), "nodes": topology.nodes + added_nodes}

    # An instance in one NVLink domain does not say whether DeepEP runs on its network.
    answers = {topology.runs_deepep or topology.decodes_with_deepep}
    if topology.nodes == 1 or topology.one_domain:
        answers.add(False)

    for runs_deepep in answers:
        changes = sizes | {"runs_deepep": runs_deepep, "decodes_with_deepep": False}
        yield replace(
            view,
            fields=view.fields.model_copy(update={"topology": topology.model_copy(update=changes)}),
            working=np.append(view.working, topology.gpus + added),
            node_of_gpu=np.append(view.node_of_gpu, view.nodes + added // gpus_per_node),
        )
