"""Feasibility of pinned experts by maximum flow, and lower bounds on the peak load under pins.

The mask `allowed` [L, G, E] says, for each of L layers, which of G GPUs may hold which of E
experts. Each GPU has `view.slots` slots per layer. If `view.confined_groups` is set, the experts
form groups, and every node must hold equally many whole groups.

`pin_shortage` explains why the pins allow no placement. Its main test is Hall's condition: no set
of experts may outnumber the slots of the GPUs that it is allowed on. `pinned_peak_bounds` bounds
the load of the busiest GPU by the mean load of each set of GPUs that a pin names.
"""

from collections.abc import Iterator

import numpy as np
from numpy.typing import ArrayLike

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import Reason
from planner.models.base.readable import counted
from planner.models.expert_placement.view import BoolArray, View

REASONS = {
    "pins-without-room": (
        "The pinned experts do not fit their GPUs, or leave a slot or a group without a place.",
        "three experts pinned to a GPU with two slots",
    ),
}


def pin_shortage(view: View) -> Reason | None:
    """Return why the pins allow no placement, assuming enough slots and memory without them.

    `None` proves that a placement exists, unless the instance also has groups, limits the load of
    a GPU, or limits how many experts may move from an earlier placement.
    """
    if view.pin_mask is None:
        return None
    obstacle = next(_obstacles(view, view.pin_mask), None)
    if obstacle is None:
        return None

    where, message = obstacle
    return Reason(code="pins-without-room", constraint="pin", where=where, message=message)


def _obstacles(view: View, allowed: BoolArray) -> Iterator[tuple[str, str]]:
    """Yield the location and the message of each necessary condition that the pins violate.

    The G GPUs are those that have not failed. `view.working` [G] gives their numbers in the user's
    topology, for the messages.
    """
    # Every expert needs a working GPU.
    for layer, expert in np.argwhere(~allowed.any(axis=1)).tolist():
        message = f"expert {expert} is pinned only to GPUs in `topology.failed_gpus`; add a GPU"
        yield f"MoE layer {layer}", message

    # The experts of each layer must fit into its slots. With `all_slots` as a GPU's capacity, only
    # the slots limit it.
    all_slots = view.layers * view.slots
    for layer, experts, gpus in _hall_violators(view, allowed, all_slots):
        message = (
            f"{counted(int(experts.sum()), 'expert')} ({_listed(np.flatnonzero(experts))}) must "
            f"share the {counted(int(gpus.sum()) * view.slots, 'slot')} of GPU "
            f"{_listed(view.working[gpus])}; pin fewer experts there, or allow more GPUs"
        )
        yield f"MoE layer {layer}", message

    # The experts of all layers together must fit into the GPUs. Each holds at most `capacity`
    # experts, a limit that the input `field` sets.
    capacity, field = view.capacity
    if capacity < all_slots and next(_hall_violators(view, allowed, capacity), None):
        message = (
            f"the pins put more than {capacity} experts on a GPU, the most that `{field}` allows"
        )
        yield "all layers", message

    # If no slot may stay empty, each GPU must be allowed enough experts. One suffices, unless
    # `distinct_gpus` forbids two replicas of an expert on one GPU.
    if view.may_replicate:
        min_experts = view.slots if view.fields.limits.distinct_gpus else 1
        for layer, gpu in np.argwhere(allowed.sum(axis=2) < min_experts).tolist():
            message = (
                f"GPU {view.working[gpu]} must fill {counted(view.slots, 'slot')} but may hold "
                f"only {counted(int(allowed[layer, gpu].sum()), 'expert')}; pin fewer elsewhere"
            )
            yield f"MoE layer {layer}", message

    if view.confined_groups:
        yield from _group_obstacles(view)


def _group_obstacles(view: View) -> Iterator[tuple[str, str]]:
    """Yield the groups that fit no node, and the nodes to which too many groups are confined."""
    # The mask is [L, nodes, groups].
    can_hold = np.array([group_nodes(view, layer) for layer in range(view.layers)])
    for layer, group in np.argwhere(~can_hold.any(axis=1)):
        message = f"no node can hold all of group {group}, as `limits.groups_on_nodes` requires"
        yield f"MoE layer {layer}", message

    groups_per_node = view.confined_groups // view.nodes
    has_one_node = can_hold.sum(axis=1, keepdims=True) == 1  # [L, 1, groups]
    confined_groups = (can_hold & has_one_node).sum(axis=2)  # [L, nodes]
    for layer, node in np.argwhere(confined_groups > groups_per_node):
        message = (
            f"experts of {confined_groups[layer, node]} groups are pinned to one node, which holds "
            f"{counted(groups_per_node, 'group')} under `limits.groups_on_nodes`"
        )
        yield f"MoE layer {layer}", message


def _listed(numbers: IntArray) -> str:
    """Return the first eight numbers for a message, with an ellipsis if there are more."""
    text = ", ".join(map(str, numbers[:8]))
    if len(numbers) > 8:
        text += ", ..."
    return text


def _hall_violators(
    view: View, allowed: BoolArray, capacity: int
) -> Iterator[tuple[int, BoolArray, BoolArray]]:
    """Yield the sets of experts that overfill their GPUs, as a layer and masks [E] and [G].

    Each expert is a unit of flow in the network

        source -> pin class -> slots of an allowed GPU in that layer -> GPU -> sink.

    A *pin class* is the experts of a layer that are allowed on the same GPUs. A GPU passes at most
    `capacity` experts over all layers. If a maximum flow does not place every expert, the source
    side of the minimum cut violates Hall's condition.
    """
    from scipy import sparse
    from scipy.sparse import csgraph

    layers, gpus, _ = allowed.shape
    source = 0
    sink = 1
    gpu_vertex = 2 + np.arange(gpus)
    slot_vertex = 2 + gpus + np.arange(layers * gpus).reshape(layers, gpus)
    vertex_count = 2 + gpus + layers * gpus

    # Each entry is (tails, heads, capacities), which broadcast to a family of arcs.
    arcs: list[tuple[ArrayLike, ArrayLike, ArrayLike]]
    arcs = [(gpu_vertex, sink, capacity), (slot_vertex, gpu_vertex, view.slots)]
    unlimited = view.experts + 1
    expert_vertices = []
    for layer, mask in enumerate(allowed):
        class_gpus, class_of_expert = distinct_rows(mask.T)  # [classes, G] and [E]
        class_vertex = vertex_count + np.arange(len(class_gpus))
        vertex_count += len(class_gpus)

        pin_class, gpu = np.nonzero(class_gpus)
        arcs.append((source, class_vertex, np.bincount(class_of_expert)))
        arcs.append((class_vertex[pin_class], slot_vertex[layer, gpu], unlimited))
        expert_vertices.append(class_vertex[class_of_expert])

    arc_tables = [np.reshape(np.broadcast_arrays(*family), (3, -1)) for family in arcs]
    tails, heads, capacities = np.hstack(arc_tables).astype(np.int32)
    network = sparse.csr_array((capacities, (tails, heads)), shape=(vertex_count, vertex_count))

    # The source side of the minimum cut is the vertices that the residual network reaches.
    residual = (network - csgraph.maximum_flow(network, source, sink).flow) > 0
    is_reached = np.zeros(vertex_count, dtype=bool)
    is_reached[csgraph.breadth_first_order(residual, source, return_predecessors=False)] = True

    for layer, vertices in enumerate(expert_vertices):
        experts = is_reached[vertices]
        if experts.any():
            yield layer, experts, allowed[layer][:, experts].any(axis=1)


def distinct_rows(mask: BoolArray) -> tuple[BoolArray, IntArray]:
    """Return a mask's distinct rows in order of appearance, and each row's index among them."""
    index_by_content: dict[bytes, int] = {}
    row_class = np.array(
        [index_by_content.setdefault(row.tobytes(), len(index_by_content)) for row in mask]
    )
    _, first_rows = np.unique(row_class, return_index=True)
    return mask[first_rows], row_class


def group_nodes(view: View, layer: int) -> BoolArray:
    """Return [nodes, groups]: whether a node has an allowed GPU for every expert of a group."""
    assert view.pin_mask is not None
    shape = (view.nodes, -1, view.confined_groups, view.experts // view.confined_groups)
    allowed = view.pin_mask[layer].reshape(shape)  # [nodes, GPUs of a node, groups, members]
    node_allows = allowed.any(axis=1)  # [nodes, groups, members]
    return np.asarray(node_allows.all(axis=2))


def feasible_assignments(view: View, assignments: IntArray) -> BoolArray:
    """Return [L, A]: false where an assignment violates the pins in every order of the nodes.

    `assignments` [A, nodes, groups per node] lists A ways to divide the groups among the nodes.
    Each stands for all orders of the nodes, so the test cannot use the nodes' numbers. It looks at
    pairs of *confined* groups, which fit on only one node: such a pair must be assigned together if
    and only if that is the same node for both.
    """
    # Sorting finds the position of each group in an assignment, and thus its node [A, groups].
    groups_per_node = assignments.shape[2]
    position_of_group = assignments.reshape(len(assignments), -1).argsort(axis=1)
    node_of_group = position_of_group // groups_per_node
    are_together = node_of_group[:, :, None] == node_of_group[:, None]  # [A, groups, groups]

    is_feasible = []
    for layer in range(view.layers):
        can_hold = group_nodes(view, layer)  # [nodes, groups]
        confined_groups = np.flatnonzero(can_hold.sum(axis=0) == 1)
        required_node = can_hold.argmax(axis=0)[confined_groups]
        must_be_together = required_node[:, None] == required_node

        # The shape is [A, confined groups, confined groups].
        agrees = are_together[:, confined_groups[:, None], confined_groups] == must_be_together
        is_feasible.append(agrees.all(axis=(1, 2)))
    return np.array(is_feasible)


def pinned_peak_bounds(view: View) -> FloatArray:
    """Return lower bounds [L] from the mean load inside and outside each pinned set of GPUs.

    A GPU's load counts relative to its `speed`, so the mean of a set is its total load divided by
    its total speed.
    """
    assert view.pin_mask is not None
    bounds = np.zeros(view.layers)
    for layer, allowed in enumerate(view.pin_mask):
        weights = view.profile.weights[layer]
        gpu_sets, _ = distinct_rows(allowed.T)
        for gpus in gpu_sets:
            if gpus.all() or not gpus.any():
                continue

            min_load, max_load = _load_range(view, weights, allowed, gpus)
            mean_inside = min_load / view.speed[gpus].sum()
            # The factor covers the cancellation error in the difference.
            mean_outside = (weights.sum() * (1 - 1e-14) - max_load) / view.speed[~gpus].sum()
            bounds[layer] = max(bounds[layer], mean_inside, mean_outside)
    return bounds


def _load_range(
    view: View, weights: FloatArray, allowed: BoolArray, gpus: BoolArray
) -> tuple[float, float]:
    """Return a lower and an upper bound on the total load of the GPUs in the mask `gpus` [G].

    `weights` [E] are the experts' loads in one layer, and `allowed` [G, E] are that layer's pins.
    """
    # A confined expert must be on these GPUs. An optional one may be there or elsewhere.
    is_confined = ~allowed[~gpus].any(axis=0)
    confined_count = int(is_confined.sum())
    confined_load = float(weights[is_confined].sum())
    optional_weights = np.sort(weights[allowed[gpus].any(axis=0) & ~is_confined])

    # The load is highest if the heaviest optional experts fill the free slots.
    free_slots = max(int(gpus.sum()) * view.slots - confined_count, 0)
    max_load = confined_load + float(optional_weights[::-1][:free_slots].sum())

    # The load is lowest with the lightest optional experts. Of the free slots, at most
    # `spare_slots` can be empty or hold extra replicas, because the layer has only that many more
    # slots than experts. With 5 free and 2 spare slots, 3 optional experts are thus forced here.
    spare_slots = view.slots_per_layer - view.experts
    forced_count = max(free_slots - spare_slots, 0)
    if not view.has_replicas:
        return confined_load + float(optional_weights[:forced_count].sum()), max_load

    # If replicas may take unequal shares of an expert's tokens, an optional expert may send all of
    # them to replicas elsewhere.
    if not view.splits_evenly:
        return confined_load, max_load

    # With equal shares, an optional expert that is here brings at least 1 / `max_replicas` of its
    # load.
    max_replicas = spare_slots + 1
    if view.fields.limits.distinct_gpus:
        # No GPU holds an expert twice. Even one GPU thus needs as many different experts as it has
        # slots, and an expert has at most one replica per GPU.
        forced_count = max(forced_count, view.slots - confined_count)
        max_replicas = min(max_replicas, view.gpus)
    return confined_load + float(optional_weights[:forced_count].sum()) / max_replicas, max_load
