"""Parses the field `pin`, with its wildcards, into a mask of the GPUs that each expert may use."""

import fnmatch
import re
from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import IntArray
from planner.models.expert_placement.input.arrays import InvalidFieldError
from planner.models.expert_placement.input.fields import Fields, Topology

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
    """Return [L, G, E]: whether a working GPU may hold an expert; `None` if all may hold all.

    A full name takes precedence over a pattern. Raises `InvalidFieldError`.
    """
    if not fields.pin:
        return None
    keys = sorted(fields.pin, key=_is_full_name)
    places = np.array([_gpus(fields.topology, key, fields.pin[key]) for key in keys])
    cells = [np.ix_(*_matches(key, layers, experts)) for key in keys]
    is_named = np.zeros((layers, experts), dtype=bool)
    entry = np.full((layers, experts), -1)
    for index in reversed(range(len(keys))):
        key = keys[index]
        if _is_full_name(key):
            is_named[cells[index]] = True
            entry[cells[index]] = index
            continue
        is_open = ~is_named[cells[index]]
        before = entry[cells[index]]
        for other in np.unique(before[is_open & (before >= 0)]):
            if (places[other] != places[index]).any():
                message = f"`{key}` and `{keys[other]}` pin the same expert differently"
                fix = "Name that expert in full, such as `layer_0_expert_3`, or remove a pattern."
                raise _error(key, message, fix)
        entry[cells[index]] = np.where(is_open, index, before)
    # Entry -1, that of an expert without a pin, selects the last row.
    rows = np.vstack([places[:, working], np.ones(len(working), dtype=bool)])
    allowed = np.ascontiguousarray(rows[entry].swapaxes(1, 2))
    return None if allowed.all() else allowed


def _is_full_name(key: str) -> bool:
    return key.startswith("layer_") and "*" not in key


def _error(key: str, message: str, fix: str) -> InvalidFieldError:
    return InvalidFieldError("expert-pin", "pin" if "." in key else f"pin.{key}", message, fix)


def _matches(key: str, layers: int, experts: int) -> tuple[list[int], list[int]]:
    """Return the MoE layers and the experts that a name or pattern selects."""
    match = _EXPERTS.fullmatch(key)
    if match is None:
        fix = "Write `layer_0_expert_3`, or `expert_3` for all layers; `*` matches any digits."
        raise _error(key, f"`{key}` is not the name of an expert", fix)

    def numbers(pattern: str, count: int, entity: str) -> list[int]:
        if "*" in pattern:
            selected = [i for i in range(count) if fnmatch.fnmatchcase(str(i), pattern)]
        else:
            selected = [int(pattern)] if int(pattern) < count else []
        if not selected:
            raise _error(key, f"there is no {entity} {pattern}", f"Use 0 to {count - 1}.")
        return selected

    layer, expert = match.groups()
    return numbers(layer or "*", layers, "MoE layer"), numbers(expert, experts, "expert")


def _gpus(topology: Topology, key: str, written: Sequence[str]) -> NDArray[np.bool_]:
    """Return, for all `topology.gpus`, whether the value of a pin includes them."""
    is_included = np.zeros(topology.gpus, dtype=bool)
    fix = "Write `gpu_1`, `node_0`, or a list of them."
    if not written:
        raise _error(key, "the pin names no GPU or node", fix)
    for name in written:
        match = _PLACE.fullmatch(name)
        if match is None:
            raise _error(key, f"`{name}` is not the name of a GPU or node", fix)
        kind, number = match.groups()
        count = topology.gpus if kind == "gpu" else topology.nodes
        if int(number) >= count:
            raise _error(key, f"there is no `{name}`", f"Use `{kind}_0` to `{kind}_{count - 1}`.")
        is_included.reshape(count, -1)[int(number)] = True
    return is_included
