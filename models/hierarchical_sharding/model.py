"""What is trained: parameters by count, by layer class, or by the name of an architecture."""

from typing import Annotated

from pydantic import Field

from planner.models.base.numbers import COUNT, NUMBER, WHOLE
from planner.models.base.record import Count, Name, Record, Text
from planner.models.descriptions.tables import Edition, NamedRecord, table

Parameters = Annotated[float, Field(gt=0, le=1e18), COUNT]
"""A number of parameters."""
Bytes = Annotated[float, Field(gt=0, le=64), NUMBER]
"""Bytes per parameter."""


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
    architecture: Name | None = None
    """`llama-7b`, `llama-13b`, `llama-30b`, `llama-65b`, `llama-3-8b`, `llama-3-70b`,
    `llama-3-405b`, `mixtral-8x7b`, `gpt2-xl`, `gpt-neox-20b` or `gpt3-175b`; the classes are its
    layers and its embedding."""
    parameter_bytes: Bytes = 2.0
    """Bytes of a parameter as it is gathered."""
    gradient_bytes: Bytes = 2.0
    """Bytes of a gradient; 4 where they are accumulated in fp32."""
    optimizer_bytes: Bytes = 12.0
    """Bytes of optimizer state per parameter; 12 for fp32 parameters and the moments of Adam."""

    def layers(self) -> tuple[LayerClass, ...]:
        """Return the model as classes, whichever way it was described."""
        if self.classes:
            return self.classes
        if self.architecture is not None:
            return architecture_classes(architectures(self.edition)[self.architecture])
        assert self.parameters is not None
        return (
            LayerClass(
                name="model",
                parameters=self.parameters,
                unit_parameters=self.unit_parameters,
                buckets=self.buckets,
            ),
        )


class Architecture(Record):
    """The shape of a decoder-only transformer."""

    source: Text
    layers: Count
    hidden: Count
    feed_forward: Count
    heads: Count
    key_value_heads: Count | None = None
    """As many as heads if not given."""
    vocabulary: Count
    positions: Count | None = None
    gated: bool = False
    biases: bool = False
    tied: bool = False
    experts: Count = 1

    def attention(self) -> int:
        """Return the parameters of the attention block and the two norms of a layer."""
        width = self.hidden // self.heads * (self.key_value_heads or self.heads)
        matrices = 2 * self.hidden * (self.hidden + width)
        vectors = 2 * self.hidden  # the norms
        if self.biases:
            vectors += 2 * self.hidden + 2 * (self.hidden + width)
        return matrices + vectors

    def expert(self) -> int:
        """Return the parameters of one feed-forward block."""
        matrices = (3 if self.gated else 2) * self.hidden * self.feed_forward
        return matrices + (self.feed_forward + self.hidden if self.biases else 0)

    def router(self) -> int:
        """Return the parameters that choose among experts."""
        return self.hidden * self.experts if self.experts > 1 else 0

    def ends(self) -> int:
        """Return the parameters of both embeddings, the positions and the last norm."""
        tokens = (1 if self.tied else 2) * self.vocabulary * self.hidden
        norm = (2 if self.biases else 1) * self.hidden
        return tokens + (self.positions or 0) * self.hidden + norm


def architectures(edition: Edition | None = None) -> dict[str, Architecture]:
    """Return every known architecture by name."""
    entries = table("architectures", edition).items()
    return {name: Architecture.model_validate(entry) for name, entry in entries}


def architecture_classes(shape: Architecture) -> tuple[LayerClass, ...]:
    """Return the classes of an architecture: its layers (experts apart) and its embeddings."""
    dense = shape.attention() + shape.router() + (shape.expert() if shape.experts == 1 else 0)
    classes = [LayerClass(name="layer", count=shape.layers, parameters=dense)]
    if shape.experts > 1:
        experts = shape.expert() * shape.experts
        classes.append(LayerClass(name="experts", count=shape.layers, parameters=experts))
    return (*classes, LayerClass(name="embedding", parameters=shape.ends()))
