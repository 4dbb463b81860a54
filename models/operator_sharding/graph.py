"""The computation graph: tensors with their shapes, and operators with their einsum equations."""

import math
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from planner.models.operator_sharding.input.fields import Kind

Shape = tuple[int, ...]

BACKWARD = {"matmul": 2.0, "norm": 2.0, "embedding": 2.0, "attention": 2.5, "add": 0.0}
"""Time of an operator's backward pass as a multiple of its forward pass; 1 for other kinds."""
ROW_BYTES = 4.0
"""Bytes of a statistic, such as a sum, that a norm or a cross entropy computes for each row."""
CROSS_ENTROPY_REDUCTIONS = 3
"""All-reduces of a row statistic in a forward pass of a cross entropy whose classes are split."""


class Form(NamedTuple):
    """Everything that determines an operator's possible shardings and their costs.

    The same operator in identical layers has an equal form, so a form can key a cache.
    """

    kind: Kind
    letters: tuple[str, ...]
    """The axis letters of each operand, followed by those of the output."""
    shapes: tuple[Shape, ...]
    """The shape of each operand and of the output."""
    widths: tuple[float, ...]
    """Bytes per element of each operand and of the output."""
    splittable: str
    """The letters of the axes that may be split among devices."""
    axis: str
    """The letter of the axis that it works along, such as the one that a norm normalises; empty
    for kinds without such an axis."""
    flop: float
    """Floating-point operations of one forward pass."""
    halo: float
    """For a GNN's `aggregate`, the mean number of other partitions that need a vertex."""
    passes: int
    """Forward passes per step: 2 if the operator is recomputed, otherwise 1."""

    @property
    def equation(self) -> str:
        """The letters as `einsum` takes them."""
        return f"{','.join(self.letters[:-1])}->{self.letters[-1]}"


class Reader(NamedTuple):
    """One use of a tensor as an operand."""

    node_index: int
    """The position of the operator in the graph."""
    slot: int
    """The position of the tensor among the operator's operands."""


@dataclass(slots=True, eq=False)
class Tensor:
    """An input, a parameter, or the output of an operator (an activation)."""

    name: str
    role: Literal["input", "parameter", "activation"]
    letters: str
    """One letter per axis."""
    shape: Shape
    width: float
    """Bytes per element."""
    producer: int | None = None
    """For an activation, the position in the graph of the operator that computes it."""
    readers: list[Reader] = field(default_factory=list)

    @property
    def size(self) -> float:
        """Bytes of the whole tensor."""
        return math.prod(self.shape) * self.width


@dataclass(frozen=True, slots=True, eq=False)
class Node:
    """An operator in its graph."""

    name: str
    form: Form
    operands: tuple[Tensor, ...]
    output: Tensor
    saves: tuple[bool, ...]
    """For each operand, whether the backward pass needs it. Such an activation stays in memory,
    and such a parameter is kept or gathered again."""
    layer: int | None

    @property
    def parameters(self) -> list[Tensor]:
        """The operands that are parameters."""
        return [operand for operand in self.operands if operand.role == "parameter"]
