"""Converts a transformer's tensors to the field `state`, by finding its repeating block of layers.

A `state` lists the tensors of a checkpoint, each at one of three places. Those at `first` and at
`last` occur once, and those at `layer` form a block that occurs `state.layers` times.

A real model may have unequal layers, for example three dense ones before its expert layers. So the
block is the run of the model's layers that repeats most often. The layers before it join the
embedding in `first`, and those after it join the output in `last`.
"""

import math
from collections.abc import Sequence
from typing import Any, NamedTuple

from planner.models.checkpoint_resharding.fields import ParallelLayout
from planner.models.descriptions.expansion import ExpansionError
from planner.models.descriptions.tensors import Tensor
from planner.models.descriptions.transformer import Transformer

MAX_TENSORS = 1_000
"""The maximum length of `state.tensors`."""
MAX_PATTERN_LAYERS = 16
"""A limit on the layers in a block, before the first block and after the last."""


class _Pattern(NamedTuple):
    """`leading` layers, then `repeats` equal blocks of `period` layers, then any other layers."""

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
    """Return the fields `tensors` and `layers` of a state, and notes on what they leave out.

    `layouts` has the old and the new layout of the checkpoint, without any that is flat (ZeRO).
    """
    tensors = model.tensors()
    by_layer: list[list[Tensor]] = [[] for _ in range(model.layers)]
    for tensor in tensors:
        for layer in tensor.layers:  # The indices of the layers that have such a tensor.
            by_layer[layer].append(tensor)

    # Two layers are equal if their tensors have the same names.
    pattern = _find_pattern([tuple(tensor.name for tensor in layer) for layer in by_layer])
    layers_by_place = {
        "first": range(pattern.leading),
        "layer": range(pattern.leading, pattern.leading + pattern.period),
        "last": range(pattern.end, model.layers),
    }

    is_uniform = pattern.repeats == model.layers
    entries = [_entry(tensor, "first") for tensor in tensors if tensor.kind == "embedding"]
    for place, layers in layers_by_place.items():
        for layer in layers:
            # Unless all layers are equal, several may be listed; a prefix tells them apart.
            prefix = "" if is_uniform else f"layer{layer}."
            entries += [_entry(tensor, place, prefix) for tensor in by_layer[layer]]
    entries += [_entry(tensor, "last") for tensor in tensors if tensor.kind == "output"]

    if len(entries) > MAX_TENSORS:
        message = f"the unequal layers have {len(entries):,} tensors, more than {MAX_TENSORS:,}"
        raise ExpansionError("model", message, "Give `state.tensors`, or fewer `layers`.")
    return {"tensors": entries, "layers": pattern.repeats}, _notes(model, pattern, layouts)


def _find_pattern(layers: list[tuple[str, ...]]) -> _Pattern:
    """Return the pattern with the most repeats; all layers are one block if none repeats.

    `layers` has the names of each layer's tensors.
    """
    best = _Pattern(leading=0, period=len(layers), repeats=1)
    for leading in range(min(MAX_PATTERN_LAYERS, len(layers))):
        for period in range(1, MAX_PATTERN_LAYERS + 1):
            end = leading + period
            while end < len(layers) and layers[end] == layers[end - period]:
                end += 1

            candidate = _Pattern(leading, period, repeats=(end - leading) // period)
            trailing = len(layers) - candidate.end
            if candidate.repeats > best.repeats and trailing < MAX_PATTERN_LAYERS:
                best = candidate
    return best


def _entry(tensor: Tensor, place: str, prefix: str = "") -> dict[str, Any]:
    """Return the entry of `state.tensors` for a tensor of the model."""
    shape = list(tensor.shape)
    split_axis = tensor.cut  # The axis that tensor parallelism splits; `None` if it replicates.
    experts = 1
    if tensor.kind == "experts":
        # A state's tensors have at most two axes, so [experts, outputs, inputs] becomes
        # [experts * outputs, inputs].
        experts = shape[0]
        shape = [math.prod(shape[:2]), *shape[2:]]
        if split_axis is not None:
            split_axis -= 1

    entry = {"name": prefix + tensor.name, "shape": shape, "place": place}
    if split_axis is None:
        return entry

    # Only the embedding and the output belong to no layer.
    if not tensor.layers:
        return entry | {"split": "vocabulary"}

    # Megatron's column-parallel layers split the outputs, which are the first axis in storage.
    # That axis has `parts` equal pieces, one per expert, and each is split separately.
    if split_axis == 0:
        return entry | {"split": "column", "parts": experts}
    return entry | {"split": "row"}


def _notes(model: Transformer, pattern: _Pattern, layouts: Sequence[ParallelLayout]) -> list[str]:
    """Return notes on approximations; raises an error if there are more stages than blocks."""
    stages = max((layout.pipeline for layout in layouts), default=1)
    if stages > pattern.repeats:
        message = f"{stages} pipeline stages need at least as many identical blocks of layers"
        fix = f"The model has {pattern.repeats}. Use fewer stages, or give `state.tensors`."
        raise ExpansionError("model", message, fix)

    notes = []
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
