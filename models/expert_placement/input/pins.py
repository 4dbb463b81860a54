"""Parses the field `pin`, with its wildcards, into a mask of the GPUs that each expert may use.

A pin maps experts to GPUs or nodes, as in `layer_0_expert_3: gpu_1` or `expert_1*: [node_0]`. Its
key is a *full name* if it gives one layer and one expert, and otherwise a *pattern*. A full name
takes precedence over patterns. Two patterns that select the same expert must agree on its GPUs.
"""

import fnmatch
import re
from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import IntArray
from planner.models.expert_placement.input.array_checks import InvalidFieldError
from planner.models.expert_placement.input.fields import Fields, Topology

# For each error code: its meaning, an example and the fix.
INPUT_ERRORS = {
    "expert-pin": (
        "A pin names no expert, GPU or node, or two patterns pin an expert differently.",
        "`pin: {expert_3: gpu_8}` with 8 GPUs",
        "Write entries such as `layer_0_expert_3: gpu_1`, counting from 0.",
    ),
}

_EXPERTS = re.compile(r"(?:layer_([0-9*]{1,9})_)?expert_([0-9*]{1,9})")
_PLACE = re.compile(r"(gpu|node)_?([0-9]{1,9})")


def allowed_gpus(
    fields: Fields, layers: int, experts: int, working: IntArray
) -> NDArray[np.bool_] | None:
    """Return [layers, working GPUs, experts]: whether a GPU may hold an expert.

    `working` lists the GPUs that have not failed. The result is `None` if nothing is restricted.
    Raises `InvalidFieldError`.
    """
    if not fields.pin:
        return None

    # Find the GPUs of each pin, as `gpu_masks` [pins, all GPUs]. Its `selections` entry is an index
    # that picks its experts from an array [layers, experts].
    keys = sorted(fields.pin, key=_is_full_name)
    gpu_masks = np.array([_gpu_mask(fields.topology, key, fields.pin[key]) for key in keys])
    selections = [np.ix_(*_matches(key, layers, experts)) for key in keys]

    # Assign a pin to each expert. The full names sort last, so they are assigned first.
    has_full_name = np.zeros((layers, experts), dtype=bool)
    pin_of = np.full((layers, experts), -1)  # An index into `keys`; -1 stands for no pin.
    for pin in reversed(range(len(keys))):
        key = keys[pin]
        selected = selections[pin]
        if _is_full_name(key):
            has_full_name[selected] = True
            pin_of[selected] = pin
            continue

        # A pattern skips the experts that have a full name, and must agree with earlier patterns.
        pattern_applies = ~has_full_name[selected]
        previous_pins = pin_of[selected]
        for other in np.unique(previous_pins[pattern_applies & (previous_pins >= 0)]):
            if (gpu_masks[other] != gpu_masks[pin]).any():
                message = f"`{key}` and `{keys[other]}` pin the same expert differently"
                fix = "Name that expert in full, such as `layer_0_expert_3`, or remove a pattern."
                raise _error(key, message, fix)
        pin_of[selected] = np.where(pattern_applies, pin, previous_pins)

    # An expert without a pin has the index -1, which selects a last mask that allows all GPUs.
    working_masks = np.vstack([gpu_masks[:, working], np.ones(len(working), dtype=bool)])
    mask_by_expert = working_masks[pin_of]  # [layers, experts, working GPUs]
    allowed = np.ascontiguousarray(mask_by_expert.swapaxes(1, 2))
    return None if allowed.all() else allowed


def _is_full_name(key: str) -> bool:
    return key.startswith("layer_") and "*" not in key


def _error(key: str, message: str, fix: str) -> InvalidFieldError:
    # Paths are split at dots, so a key with a dot cannot be part of one.
    path = "pin" if "." in key else f"pin.{key}"
    return InvalidFieldError("expert-pin", path, message, fix)


def _matches(key: str, layers: int, experts: int) -> tuple[list[int], list[int]]:
    """Return the MoE layers and the experts that a name or pattern selects."""
    match = _EXPERTS.fullmatch(key)
    if match is None:
        fix = "Write `layer_0_expert_3`, or `expert_3` for all layers; `*` matches any digits."
        raise _error(key, f"`{key}` is not the name of an expert", fix)

    def numbers(pattern: str, count: int, entity: str) -> list[int]:
        """Return the numbers below `count` that match; `entity` names them in an error."""
        selected = []
        if "*" in pattern:
            selected = [i for i in range(count) if fnmatch.fnmatchcase(str(i), pattern)]
        elif int(pattern) < count:
            selected = [int(pattern)]

        if not selected:
            raise _error(key, f"there is no {entity} {pattern}", f"Use 0 to {count - 1}.")
        return selected

    layer, expert = match.groups()
    return numbers(layer or "*", layers, "MoE layer"), numbers(expert, experts, "expert")


def _gpu_mask(topology: Topology, key: str, places: Sequence[str]) -> NDArray[np.bool_]:
    """Return, for all `topology.gpus`, whether the GPU or its node is among a pin's `places`."""
    fix = "Write `gpu_1`, `node_0`, or a list of them."
    if not places:
        raise _error(key, "the pin names no GPU or node", fix)

    is_included = np.zeros(topology.gpus, dtype=bool)
    for name in places:
        match = _PLACE.fullmatch(name)
        if match is None:
            raise _error(key, f"`{name}` is not the name of a GPU or node", fix)
        kind, number = match.groups()
        count = topology.gpus if kind == "gpu" else topology.nodes
        if int(number) >= count:
            raise _error(key, f"there is no `{name}`", f"Use `{kind}_0` to `{kind}_{count - 1}`.")

        # The reshaped mask has a row for each GPU, or for each node.
        is_included.reshape(count, -1)[int(number)] = True
    return is_included
