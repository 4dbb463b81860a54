"""Explains why a model placement is infeasible, by naming the resource that is short.

The causes are tried from the most specific to the most general:

1. The models that the field `pin` puts on a node exceed its memory or slots.
2. Too few nodes can hold some model.
3. All nodes together have too little GPU memory, slots, host memory or time.

A model with `view.replicas` above zero must stay in GPU memory, and is called *pinned*. Others may
be loaded *on demand* from host memory. `view.capacity` is [nodes, resources].
"""

import numpy as np

from planner.models.base.evaluation import Reason
from planner.models.base.quantities import SIZE
from planner.models.base.readable import readable
from planner.models.model_placement.relaxation import (
    fewest_copies,
    overfilled_by_pins,
    pinned_use,
    pooled_knapsack,
)
from planner.models.model_placement.view import (
    HOST,
    LIMITS,
    MEMORY,
    ROUNDING_FACTOR,
    SLOTS,
    TIME,
    View,
)


def shortage(view: View) -> Reason:
    """Return the most specific reason why an infeasible instance has no plan."""
    overfilled = np.argwhere(overfilled_by_pins(view))
    if len(overfilled):
        node, resource = overfilled[0].tolist()
        return _pins_do_not_fit(view, node, resource)

    # `model` has an entry for each copy that a plan needs. The knapsack's cost [copies, options]
    # is infinite where a copy cannot go.
    model, _ = fewest_copies(view)
    without_option = model[np.isinf(pooled_knapsack(view).cost).all(axis=1)]
    if len(without_option):
        name = view.models[without_option[0]]
        copies = max(1, view.replicas[without_option[0]])
        message = f"`{name}` needs room on {copies} of the nodes. Add nodes that can hold it."
        return _no_plan("nodes", name, message)

    # What all nodes together must provide. Whatever exceeds GPU memory has to be in host memory.
    size = view.size[model]
    is_pinned = view.replicas[model] > 0
    capacity = view.capacity.sum(axis=0)
    demands = (
        (MEMORY, "Pinned models", view.loaded_size[model] @ is_pinned),
        (SLOTS, "Pinned models", is_pinned.sum()),
        (HOST, "On-demand models", size.sum() - capacity[MEMORY]),
        (TIME, "The requests", view.work.sum()),
    )
    for resource, subject, demand in demands:
        if demand > capacity[resource] * ROUNDING_FACTOR:
            needed, available = (
                readable(float(amount), SIZE) if resource in (MEMORY, HOST) else f"{amount:.4g}"
                for amount in (demand, capacity[resource])
            )
            field = LIMITS[resource]
            message = (
                f"{subject} need {needed} of `{field}`; all nodes together have {available}. "
                "Raise it, or add nodes."
            )
            return _no_plan(field, "all nodes", message)

    if view.pins.any():
        message = "No placement fits around the models in `pin`. Change it, or add nodes or memory."
        return _no_plan("pin", "all nodes", message)
    message = "No placement fits both the pinned and the on-demand models. Add a node or memory."
    return _no_plan("nodes", "all nodes", message)


def _pins_do_not_fit(view: View, node: int, resource: int) -> Reason:
    needed, available = (
        readable(amount, SIZE) if resource == MEMORY else f"{amount:g}"
        for amount in (pinned_use(view)[node, resource], view.capacity[node, resource])
    )
    name = view.nodes[node]
    message = (
        f"The models that `pin` puts on `{name}` need {needed} of `{LIMITS[resource]}`; it has "
        f"{available} for resident models. Pin fewer models there, or raise it."
    )
    return _no_plan("pin", name, message)


def _no_plan(field: str, where: str, message: str) -> Reason:
    return Reason(code="models-without-room", constraint=field, where=where, message=message)
