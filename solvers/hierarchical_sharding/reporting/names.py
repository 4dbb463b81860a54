"""Words for a plan's shardings: a standard name such as ZeRO-2, or how widely states are sharded.

The states are the parameters, the gradients and the optimizer state. Each has a degree of sharding
at every level of the cluster, and their product is its number of shards. A secondary copy (hpZ) is
a second, more local sharding of the parameters for the backward pass. `shardings` is the set of
those that the plan's layers use.
"""

import math
from collections.abc import Sequence

from planner.models.hierarchical_sharding.frameworks.rules import sent_bits
from planner.models.hierarchical_sharding.plan import Sharding, Share
from planner.models.hierarchical_sharding.reporting.levels import device_count, group_words
from planner.models.hierarchical_sharding.view import View
from planner.solvers.headline import joined
from planner.solvers.hierarchical_sharding.baselines.fixed import levels_in_node, sharding_of

# The standard shardings by method name, in the order in which they are recognised or suggested.
STANDARD_NAMES = {
    "ddp": "DDP",
    "zero1": "ZeRO-1",
    "zero2": "ZeRO-2",
    "zero3": "ZeRO-3 (FSDP)",
    "shard_grad_op": "FSDP without resharding after forward (SHARD_GRAD_OP)",
    "hpz": "ZeRO-3 with a secondary parameter shard (ZeRO++ hpZ)",
    "mics": "hybrid sharding (HSDP, MiCS)",
}
ABBREVIATIONS = {
    "ddp": "DDP",
    "zero1": "ZeRO-1",
    "zero2": "ZeRO-2",
    "zero3": "ZeRO-3",
    "mics": "HSDP",
}


def standard_name(view: View, shardings: set[Sharding]) -> str | None:
    """Return the baseline that has the plan's only sharding, ignoring bit widths."""
    bits = next(iter(shardings)).bits
    for name in STANDARD_NAMES:
        standard = sharding_of(name, view.layers[0].fanout, levels_in_node(view))
        if shardings == {standard.model_copy(update={"bits": bits})}:
            return name
    return None


def decision_words(view: View, shardings: set[Sharding]) -> str:
    """Return the sharding's standard name, or else how widely each state is sharded."""
    devices = device_count(view.machine, view.machine.devices)
    if len(shardings) > 1:
        return f"Mix {len(shardings)} shardings across the layers on {devices}"
    if name := standard_name(view, shardings):
        return f"Use {STANDARD_NAMES[name]} on {devices}"

    (sharding,) = shardings
    states = {
        "parameters": sharding.parameters,
        "gradients": sharding.gradients,
        "optimizer states": sharding.optimizer,
    }
    sharded = {state: degrees for state, degrees in states.items() if math.prod(degrees) > 1}
    # A headline has space to count the groups of only one size.
    is_brief = len(set(sharded.values()) - {view.machine.fanout}) > 1

    by_group: dict[str, list[str]] = {}
    for state, degrees in sharded.items():
        by_group.setdefault(group_words(view.machine, degrees, is_brief=is_brief), []).append(state)
    if not by_group:
        return f"Replicate all state on {devices}"

    decision = "Shard " + ", ".join(f"{joined(names)} {group}" for group, names in by_group.items())
    return decision if sharding.secondary == sharding.parameters else f"{decision}, with hpZ"


def quantisation_words(view: View, shares: Sequence[Share]) -> str:
    """Return what a plan sends in under 16 bits, as in `4-bit gradients and 8-bit weights`."""
    fanouts = {layer.name: layer.fanout for layer in view.layers}
    phrases = set()
    for share in shares:
        for collective, bits in sent_bits(fanouts[share.layer], share.sharding).items():
            state = "gradients" if collective in ("gradients", "sync") else "weights"
            if bits < 16:
                phrases.add(f"{bits}-bit {state}")
    return joined(sorted(phrases)) if phrases else ""


def short_label(view: View, shardings: set[Sharding]) -> str:
    """Return a plan in a few words, such as `ZeRO-2` or `params/grads/opt 8/8/64-way`."""
    if len(shardings) > 1:
        return f"{len(shardings)} shardings"
    if name := standard_name(view, shardings):
        return ABBREVIATIONS.get(name, name)

    (sharding,) = shardings
    states = (sharding.parameters, sharding.gradients, sharding.optimizer)
    label = "params/grads/opt {}/{}/{}-way".format(*map(math.prod, states))
    if sharding.parameters == sharding.optimizer:
        label = f"all states {math.prod(sharding.parameters)}-way"
    if sharding.secondary != sharding.parameters:
        label += f", hpZ over {math.prod(sharding.secondary)}"
    return label
