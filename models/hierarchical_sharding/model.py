"""What is trained: parameters by count, by layer class, or by the name of an architecture."""

from collections import Counter, defaultdict
from typing import Annotated

from pydantic import Field, field_validator

from planner.models.base.numbers import COUNT, NUMBER, WHOLE
from planner.models.base.record import Count, Name, Record, Text
from planner.models.descriptions.tables import NamedRecord
from planner.models.descriptions.transformer import Transformer, model_fields_of

Parameters = Annotated[float, Field(gt=0, le=1e18), COUNT]
"""A number of parameters."""
Bytes = Annotated[float, Field(gt=0, le=64), NUMBER]
"""Bytes per parameter."""

_BLOCK_NAMES = {"router": "moe", "shared_experts": "moe"}


class LayerClass(Record):
    """Layers of one size: every one of them is gathered and reduced by itself."""

    name: Name
    """What plans call it."""
    count: Count = 1
    """How many there are."""
    parameters: Parameters
    """Parameters of one of them, all experts included."""
    unit_parameters: Annotated[float, Field(ge=0, le=1e18), COUNT] | None = None
    """Largest piece that is gathered at a time; the whole layer if not given, 0 for no buffer."""
    buckets: Annotated[int, Field(strict=True, ge=0, le=100_000), WHOLE] = 1
    """Collectives per layer and pass; only latency depends on it."""
    expert_parallel: Count = 1
    """Devices that hold different experts, from the innermost level outwards; only 1 in so many
    devices share the state. Needs `policy.mixed` where classes differ in it."""


class Model(NamedRecord):
    """A model; exactly one of `parameters`, `classes` and `architecture` is given."""

    parameters: Parameters | None = None
    """Of the whole model."""
    unit_parameters: Annotated[float, Field(ge=0, le=1e18), COUNT] | None = None
    """Required with `parameters`: the largest unit that is gathered at a time (a layer); 0 for no
    buffer."""
    buckets: Annotated[int, Field(strict=True, ge=0, le=100_000), WHOLE] = 1
    """With `parameters`: collectives per pass; only latency depends on it, 0 for none."""
    classes: tuple[LayerClass, ...] = Field(default=(), max_length=64)
    """Layers by size."""
    architecture: Text | None = None
    """A model of the catalog, such as `llama-3-8b`, `mixtral-8x7b` or `gpt3-175b`; the classes are
    its layers, their experts and its embedding."""
    parameter_bytes: Bytes = 2.0
    """Bytes of a parameter as it is gathered."""
    gradient_bytes: Bytes = 2.0
    """Bytes of a gradient; 4 where they are accumulated in fp32."""
    optimizer_bytes: Bytes = 12.0
    """Bytes of optimizer state per parameter; 12 for fp32 parameters and the moments of Adam."""

    @field_validator("architecture")
    @classmethod
    def _in_catalog(cls, name: str | None) -> str | None:
        return None if name is None else str(model_fields_of(name)["name"])

    def layers(self) -> tuple[LayerClass, ...]:
        """Return the model as classes, whichever way it was described."""
        if self.classes:
            return self.classes
        if self.architecture is not None:
            fields = model_fields_of(self.architecture, self.edition)
            return layer_classes(Transformer.model_validate(fields))
        assert self.parameters is not None
        return (
            LayerClass(
                name="model",
                parameters=self.parameters,
                unit_parameters=self.unit_parameters,
                buckets=self.buckets,
            ),
        )


def layer_classes(model: Transformer) -> tuple[LayerClass, ...]:
    """Return the classes of a model: its layers by size, their routed experts, its embeddings.

    Layers that are all alike are `layer`. Others are named after the blocks in which they differ,
    such as `feed_forward_layer` and `moe_layer`.
    """
    tensors = model.tensors()
    sizes: Counter[int] = Counter()
    blocks: dict[int, set[str]] = defaultdict(set)
    for tensor in tensors:
        if tensor.kind != "experts":
            for layer in tensor.layers:
                sizes[layer] += tensor.size
                blocks[layer].add(_BLOCK_NAMES.get(tensor.kind, tensor.kind))
    common = set.intersection(*blocks.values())
    alike = Counter(
        ("_".join([*sorted(blocks[layer] - common), "layer"]), sizes[layer])
        for layer in range(model.layers)
    )
    classes = [
        LayerClass(name=name, count=count, parameters=size) for (name, size), count in alike.items()
    ]
    if model.moe_layers:
        experts = sum(tensor.size for tensor in tensors if tensor.kind == "experts")
        classes.append(LayerClass(name="experts", count=len(model.moe_layers), parameters=experts))
    ends = sum(tensor.size for tensor in tensors if not tensor.layers)
    return (*classes, LayerClass(name="embedding", parameters=ends))
