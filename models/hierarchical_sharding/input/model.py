"""Input schema of the trained model, and the grouping of its layers into classes of equal size.

An *all-gather unit* is the parameters that are gathered at once. The largest one sets the size of
the buffer that each device needs for them.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import Annotated

from pydantic import Field, field_validator

from planner.models.base.numbers import COUNT, NUMBER, WHOLE
from planner.models.base.record import Count, Name, Record, Text
from planner.models.descriptions.tables import NamedRecord
from planner.models.descriptions.tensors import Tensor
from planner.models.descriptions.transformer import Transformer, model_fields_of

Parameters = Annotated[float, Field(gt=0, le=1e18), COUNT]
"""A number of parameters."""
Bytes = Annotated[float, Field(gt=0, le=64), NUMBER]
"""Bytes per parameter."""
Shape = Annotated[tuple[Count, ...], Field(min_length=2, max_length=8)]

_BLOCK_NAMES = {"router": "moe", "shared_experts": "moe"}
"""The block of a tensor, where that is not simply its kind. Blocks name the layer classes."""


class LayerClass(Record):
    """A class of equally sized layers; each layer is gathered and reduced separately."""

    name: Name
    """Name used in plans."""
    count: Count = 1
    """Number of layers."""
    parameters: Parameters
    """Parameters per layer, including all experts."""
    unit_parameters: Annotated[float, Field(ge=0, le=1e18), COUNT] | None = None
    """Parameters of the largest all-gather unit; by default the whole layer, 0 for no buffer."""
    buckets: Annotated[int, Field(strict=True, ge=0, le=100_000), WHOLE] = 1
    """Collective calls per layer and pass; affects latency only."""
    expert_parallel: Count = 1
    """Expert-parallel (EP) degree, filling levels from the innermost outwards. The state is sharded
    over the devices that hold the same experts. Classes with different degrees need `policy.mixed`.
    """
    stacked_shape: Shape | None = None
    """Shape of a weight that stacks a layer's experts, which FSDP2 pads unless its shards divide
    it. It is derived for a `transformers` model."""


class Model(NamedRecord):
    """A model; exactly one of `parameters`, `classes` and `architecture` is given."""

    parameters: Parameters | None = None
    """Total number of parameters."""
    unit_parameters: Annotated[float, Field(ge=0, le=1e18), COUNT] | None = None
    """Required with `parameters`: size of the largest all-gather unit (usually a layer); 0 for no
    buffer.
    """
    buckets: Annotated[int, Field(strict=True, ge=0, le=100_000), WHOLE] = 1
    """With `parameters`: collective calls per pass; affects latency only, 0 for no latency."""
    classes: tuple[LayerClass, ...] = Field(default=(), max_length=64)
    """Classes of equally sized layers."""
    architecture: Text | None = None
    """A model of the catalog, such as `llama-3-8b`, `mixtral-8x7b` or `gpt3-175b`; the classes are
    its layers, their experts and its embedding."""
    parameter_bytes: Bytes = 2.0
    """Bytes per gathered parameter."""
    gradient_bytes: Bytes = 2.0
    """Bytes per gradient; 4 for fp32 accumulation."""
    optimizer_bytes: Bytes = 12.0
    """Bytes of optimizer state per parameter; 12 for fp32 parameters and the moments of Adam."""
    matrix_shapes: tuple[Shape, ...] = Field(default=(), max_length=256)
    """Shapes of the weight matrices, which DeepSpeed's 4-bit gradients must divide among the
    devices. An `architecture` or a shared `model` supplies them if `precision` allows these."""
    separate_output: bool | None = None
    """Whether the class `embedding` has an untied output layer that is gathered separately from the
    input embedding, as a second all-gather unit. An `architecture` or a shared `model` implies it.
    """

    @field_validator("architecture")
    @classmethod
    def _in_catalog(cls, name: str | None) -> str | None:
        """Return the catalog's own spelling of the name; an unknown name is an error."""
        return None if name is None else str(model_fields_of(name)["name"])

    def _transformer(self) -> Transformer:
        """Return the model that `architecture` names."""
        assert self.architecture is not None
        # `edition` selects the catalog: the current one, or the frozen one of old results.
        return Transformer.model_validate(model_fields_of(self.architecture, self.edition))

    def layers(self) -> tuple[LayerClass, ...]:
        """Return the model as classes, whichever way it was described."""
        if self.classes:
            return self.classes
        if self.architecture is not None:
            return layer_classes(self._transformer())
        assert self.parameters is not None
        return (
            LayerClass(
                name="model",
                parameters=self.parameters,
                unit_parameters=self.unit_parameters,
                buckets=self.buckets,
            ),
        )


def matrix_shapes(model: Transformer) -> tuple[tuple[int, ...], ...]:
    """Return the distinct shapes of a model's weights, without the vectors."""
    shapes = [tensor.shape for tensor in model.tensors() if len(tensor.shape) > 1]
    return tuple(dict.fromkeys(shapes))


def layer_classes(model: Transformer) -> tuple[LayerClass, ...]:
    """Return the classes of a model: its layers by size, their routed experts, its embeddings.

    An untied output layer is gathered separately from the input embedding, although both belong
    to the class `embedding`.
    """
    # Each tensor lists the `layers` that have it, and its `size` is its parameters in one of them.
    tensors = model.tensors()
    classes = _classes_without_experts(model, tensors)

    if model.moe_layers:
        experts = sum(tensor.size for tensor in tensors if tensor.kind == "experts")
        classes.append(LayerClass(name="experts", count=len(model.moe_layers), parameters=experts))

    # All tensors outside the layers count as embeddings.
    embeddings = sum(tensor.size for tensor in tensors if not tensor.layers)
    two_units = {}
    if not model.tied:
        # The embeddings are gathered in two calls. One has a vocabulary-by-hidden matrix, and the
        # larger has the second such matrix and the rest.
        larger_unit = embeddings - model.vocabulary * model.hidden
        two_units = {"unit_parameters": larger_unit, "buckets": 2}
    return (*classes, LayerClass(name="embedding", parameters=embeddings, **two_units))


def _classes_without_experts(model: Transformer, tensors: Sequence[Tensor]) -> list[LayerClass]:
    """Group the transformer layers by their blocks and their size, leaving out routed experts.

    If all layers are identical, their class is `layer`. Otherwise its name lists the blocks that
    not all layers have, as in `feed_forward_layer` and `moe_layer`.
    """
    sizes: Counter[int] = Counter()
    blocks: dict[int, set[str]] = defaultdict(set)
    for tensor in tensors:
        if tensor.kind != "experts":
            for layer in tensor.layers:
                sizes[layer] += tensor.size
                blocks[layer].add(_BLOCK_NAMES.get(tensor.kind, tensor.kind))

    common_blocks = set.intersection(*blocks.values())
    counts: Counter[tuple[str, int]] = Counter()
    for layer in range(model.layers):
        name = "_".join([*sorted(blocks[layer] - common_blocks), "layer"])
        counts[name, sizes[layer]] += 1

    return [
        LayerClass(name=name, count=count, parameters=size)
        for (name, size), count in counts.items()
    ]
