"""Infeasibility proofs: too few slots, too little memory, too few moves, or too low a load cap."""

import math

from planner.models.base.evaluation import Reason
from planner.models.base.readable import counted
from planner.models.expert_placement.costs.memory import slots_setting
from planner.models.expert_placement.proofs import partitions
from planner.models.expert_placement.proofs.packings import can_pack
from planner.models.expert_placement.proofs.peaks import needed_moves, peak_bounds
from planner.models.expert_placement.proofs.pinned import pin_shortage
from planner.models.expert_placement.view import View

REASONS = {
    "experts-without-room": (
        "The working GPUs have too few slots or too little memory.",
        "one of four nodes fails, with 256 experts and 32 redundant ones",
    ),
    "moves-too-few": (
        "Restoring lost experts or filling new slots needs more moves than allowed.",
        "`moves: 0`",
    ),
    "load-cap-too-low": ("No packing of a layer meets the load cap.", "`peak_to_average: 1.01`"),
}


def shortage(view: View) -> Reason | None:
    """Return why slots, memory, pins or moves rule out every placement, if counting shows it."""
    fields, code = view.fields, "experts-without-room"
    if view.width < view.experts:
        slots = -(-view.experts // view.gpus)
        message = f"{view.width} slots cannot hold {view.experts} experts; "
        message += f"this needs {slots_setting(view, fields.topology.gpus, slots)}"
        field = "topology.failed_gpus" if fields.topology.failed_gpus else "limits.slots_per_gpu"
        return Reason(code=code, constraint=field, where="every layer", message=message)
    (capacity, field), needed = view.capacity, view.layers * view.slots
    if fields.objective == "distance":
        needed = -(-view.layers * view.experts // view.gpus)
    if needed > capacity:
        message = f"a GPU has room for {capacity} experts but needs {needed}"
        if view.expert_bytes:
            message += f", which is {math.ceil(needed * view.expert_bytes / 1e6)} MB"
        return Reason(code=code, constraint=field, where="all layers", message=message)
    if (reason := pin_shortage(view)) is not None:
        return reason
    return _move_shortage(view) if view.counts_moves else None


def _move_shortage(view: View) -> Reason | None:
    limits, (total, per_gpu) = view.fields.limits, needed_moves(view)
    if limits.moves is not None and total.sum() > limits.moves:
        field, where, required = "limits.moves", "all layers", f"{total.sum()} moves"
    elif limits.moves_per_gpu is not None and per_gpu.max() > limits.moves_per_gpu:
        field, where = "limits.moves_per_gpu", f"MoE layer {per_gpu.argmax()}"
        required = f"{counted(int(per_gpu.max()), 'move')} to one GPU"
    else:
        return None
    message = f"it takes at least {required} to hold every expert and fill every slot"
    if limits.distinct_gpus:
        message += " without an expert twice on a GPU (`limits.distinct_gpus`)"
    message += _given_pins(view)
    return Reason(code="moves-too-few", constraint=field, where=where, message=message)


def overload(view: View, layer: int) -> Reason | None:
    """Return why a layer cannot keep the load cap, if that can be shown."""
    cap, loads = float(view.load_cap[layer]), view.profile.loads[layer]
    if math.isinf(cap):
        return None
    if math.isfinite(partitions.work(view)):
        assignments = partitions.all_assignments(view)
        assignments = assignments[partitions.satisfy_pins(view, assignments, layer)]
        min_peak = partitions.peak_loads(view, assignments, layer).min()
    else:
        min_peak = peak_bounds(view)[layer] * (1 - 1e-13)
    if min_peak > cap:
        ratio = math.ceil(min_peak * view.speed.sum() / loads.sum() * 1e4 - 1e-6) / 1e4
        message = f"its busiest GPU receives at least about {ratio:g} times the mean; raise the cap"
    elif can_pack(view, layer, cap) is False:
        message = "every packing has a GPU above the cap; `objective: load` finds the minimum peak"
    else:
        return None
    field, where = "limits.peak_to_average", f"MoE layer {layer}"
    message += _given_pins(view)
    return Reason(code="load-cap-too-low", constraint=field, where=where, message=message)


def _given_pins(view: View) -> str:
    return "" if view.allowed is None else " (with the experts placed as `pin` requires)"
