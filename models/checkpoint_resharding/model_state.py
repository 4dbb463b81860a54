"""The tensors of a shared `model` as a `state`, whose layers must all be equal."""

import math
from collections.abc import Sequence
from typing import Any, NamedTuple

from planner.models.checkpoint_resharding.fields import ParallelLayout
from planner.models.descriptions.expansion import ExpansionError
from planner.models.descriptions.tensors import Tensor
from planner.models.descriptions.transformer import Transformer

MOST_TENSORS = 1_000
"""Entries of `state.tensors`."""
LONGEST_PATTERN = 16
"""Layers of a repeating block, and layers before the first block, that are searched for."""


class _Pattern(NamedTuple):
    """`leading` layers, then `repeats` blocks of `period` layers, then whatever is left."""

    leading: int
    period: int
    repeats: int

    @property
    def end(self) -> int:
        """The first layer after the blocks."""
        return self.leading + self.period * self.repeats


def state_of(
    model: Transformer, layouts: Sequence[ParallelLayout]
) -> tuple[dict[str, Any], list[str]]:
    """Return `tensors` and `layers` with every parameter of the model once, and notes.

    A repeating block of unequal layers becomes one layer of the state. Layers before and after the
    blocks go with the embedding and the output.
    """
    tensors = model.tensors()
    by_layer: list[list[Tensor]] = [[] for _ in range(model.layers)]
    for tensor in tensors:
        for layer in tensor.layers:
            by_layer[layer].append(tensor)
    pattern = _pattern([tuple(tensor.name for tensor in layer) for layer in by_layer])
    places = {
        "first": range(pattern.leading),
        "layer": range(pattern.leading, pattern.leading + pattern.period),
        "last": range(pattern.end, model.layers),
    }
    is_uniform = pattern.repeats == model.layers
    entries = [_entry(each, "first") for each in tensors if each.kind == "embedding"]
    for place, layers in places.items():
        for layer in layers:
            prefix = "" if is_uniform else f"layer{layer}."
            entries += [_entry(each, place, prefix) for each in by_layer[layer]]
    entries += [_entry(each, "last") for each in tensors if each.kind == "output"]
    if len(entries) > MOST_TENSORS:
        message = f"the unequal layers have {len(entries):,} tensors, more than {MOST_TENSORS:,}"
        raise ExpansionError("model", message, "Give `state.tensors`, or fewer `layers`.")
    return {"tensors": entries, "layers": pattern.repeats}, _notes(model, pattern, layouts)


def _pattern(layers: list[tuple[str, ...]]) -> _Pattern:
    """Return the pattern with the most repeats; all layers are one block if none repeats."""
    best = _Pattern(leading=0, period=len(layers), repeats=1)
    for leading in range(min(LONGEST_PATTERN, len(layers))):
        for period in range(1, LONGEST_PATTERN + 1):
            end = leading + period
            while end < len(layers) and layers[end] == layers[end - period]:
                end += 1
            found = _Pattern(leading, period, (end - leading) // period)
            if found.repeats > best.repeats and len(layers) - found.end < LONGEST_PATTERN:
                best = found
    return best


def _entry(tensor: Tensor, place: str, prefix: str = "") -> dict[str, Any]:
    """Return an entry of `state.tensors`; stacked experts lie one below the other."""
    shape = list(tensor.shape)
    cut = tensor.cut
    experts = 1
    if tensor.kind == "experts":
        experts = shape[0]
        shape = [math.prod(shape[:2]), *shape[2:]]
        cut = None if cut is None else cut - 1
    entry = {"name": prefix + tensor.name, "shape": shape, "place": place}
    if cut is None:
        return entry
    if not tensor.layers:
        return entry | {"split": "vocabulary"}
    # Megatron's column-parallel layers cut the outputs, which are the rows as they are stored.
    return entry | ({"split": "column", "parts": experts} if cut == 0 else {"split": "row"})


def _notes(model: Transformer, pattern: _Pattern, layouts: Sequence[ParallelLayout]) -> list[str]:
    notes = []
    stages = max((layout.pipeline for layout in layouts), default=1)
    if stages > pattern.repeats:
        message = f"{stages} pipeline stages need at least as many identical blocks of layers"
        fix = f"The model has {pattern.repeats}. Use fewer stages, or give `state.tensors`."
        raise ExpansionError("model", message, fix)
    if stages > 1 and pattern.repeats < model.layers:
        notes.append(
            f"The layers differ, so pipeline stages share {pattern.repeats} blocks of "
            f"{pattern.period}. The first stage also has the {pattern.leading} layers before "
            f"them, the last stage the {model.layers - pattern.end} after them."
        )
    if stages > 1 and model.tied:
        notes.append("The copy of the tied embedding on the last pipeline stage is not counted.")
    if layouts and model.moe_layers:
        notes.append("Tensor parallelism splits every expert; expert parallelism is not modelled.")
    if model.prediction_layers:
        notes.append("Multi-token prediction layers are left out.")
    return notes
