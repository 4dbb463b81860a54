"""The input of per-layer gradient compression, its validation, and its arrays (`View`).

Each layer has several compression choices, each with a size and an error. A plan takes one choice
per layer, and is passed around as `chosen`: the column of each layer's choice in the view's tables.
The layers are sent one at a time, in the order in which their gradients become ready.
"""

import functools
import logging
import math
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Annotated, Literal

import numpy as np
from pydantic import Field

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import Issue
from planner.models.base.instance import Instance
from planner.models.base.lookalikes import lookalike_notes
from planner.models.base.numbers import COUNT, NUMBER
from planner.models.base.quantities import LARGEST, AnySize, Duration, LinkRate
from planner.models.base.readable import counted
from planner.models.base.record import Name, Record
from planner.models.base.rounding import COMBINATORIAL
from planner.models.base.rows import RowError, Rows, or_file
from planner.models.base.sidecar import Sidecar

INPUT_ERRORS = {
    "ready-differs": ("Rows of one layer differ in `ready`.", "2 ms and 3 ms", "Give one time."),
    "uniform-unknown": (
        "No layer has this choice.",
        "`uniform: rank3`",
        "Name an existing choice.",
    ),
}
MAX_CELLS = 1_000_000
"""Limit on layers x choices."""

log = logging.getLogger(__name__)

Error = Annotated[float, Field(ge=0, le=LARGEST), NUMBER]


class Choice(Record):
    """One way to compress the gradient of one layer."""

    layer: Name
    """Name of the parameter."""
    choice: Name
    """Any name; the exports understand `rank4`, `bits8`, `top1%` and `dense`."""
    size: AnySize
    """Bytes sent per step."""
    error: Error
    """Compression error, in any measure that is additive over layers."""
    encode_time: Duration = 0.0
    """Time to compress, during which nothing is sent."""
    ready: Duration = 0.0
    """When the backward pass finishes the layer; needed in only one of its rows."""


class Link(Record):
    """The link over which the layers are sent, one at a time."""

    bandwidth: LinkRate
    """Algorithm bandwidth of the collective (`algbw` in nccl-tests)."""
    latency: Duration = 0.0
    """Latency per layer."""


@dataclass(frozen=True, eq=False, slots=True)
class View:
    """The layers in sending order, and tables [layers, choices] in bytes and seconds.

    The row of a layer with fewer choices than the others is padded with infinity.
    """

    layers: list[str]
    choices: list[dict[str, int]]
    """Per layer, the column of each choice."""
    size: FloatArray
    error: FloatArray
    encode_time: FloatArray
    time: FloatArray
    """How long a choice occupies the link: encoding, latency and transfer."""
    ready: FloatArray
    """[layers]: when each gradient is ready."""

    # One formula serves both objectives: the finish time of layers that are sent in turn, each from
    # its `release` on and for the duration `cost`. With sizes and zeros, this is the total size.
    cost: FloatArray
    """`size` or `time`, depending on the objective."""
    release: FloatArray
    """[layers]: zeros or `ready`, depending on the objective."""

    def lookalikes(self) -> list[str]:
        """Return notes on layers and choices whose names differ only in spelling."""
        choices = (name for layer_choices in self.choices for name in layer_choices)
        return lookalike_notes(self.layers, "layers") + lookalike_notes(choices, "choices")

    def value(self, chosen: IntArray) -> float:
        """Return the objective of a plan."""
        layer_costs = of(self.cost, chosen)
        return float(finish_bounds(self.release, layer_costs).max())

    def uniform(self, name: str) -> IntArray:
        """Return the plan with one choice everywhere; a layer without it takes its least error."""
        most_exact = self.error.argmin(axis=1).tolist()
        layers = zip(self.choices, most_exact, strict=True)
        return np.array([column_of.get(name, fallback) for column_of, fallback in layers])


def of(table: FloatArray, chosen: IntArray) -> FloatArray:
    """Return the entry [layers] that a plan chooses from each row of a table [layers, choices]."""
    return table[np.arange(len(table)), chosen]


def finish_bounds(ready: FloatArray, time: FloatArray) -> FloatArray:
    """Return ready[i] + sum(time[i:]) for each layer i, in sending order.

    Each is a lower bound on the time at which the last layer has been sent. The largest equals that
    time, because from some layer on the link is never idle.
    """
    return ready + np.cumsum(time[::-1])[::-1]


class GradientCompression(Instance):
    """Choose a compression setting for every layer, keeping the total error within the budget."""

    problem: Literal["gradient_compression"]
    """Name of the problem in the catalog."""
    schema_version: Literal[1, 2]
    units: Literal["physical"] = "physical"
    """Quantities carry their unit."""
    choices: Annotated[tuple[Choice, ...] | Sidecar, or_file(tuple[Choice, ...])]
    """A row per allowed choice, or the name of a CSV file with these columns."""
    budget: Error | None = None
    """Maximum total error; by default that of `uniform`."""
    uniform: Name | None = None
    """The baseline choice for all layers; a layer that lacks it counts with its smallest error."""
    objective: Literal["size", "finish_time"] = "size"
    """Minimise the bytes per step, or the time at which the last gradient has arrived."""
    link: Link | None = None
    """Needed for the finish time."""
    parameters: Annotated[float, Field(ge=1), COUNT] | None = None
    """Parameters of the whole model, for the metric `mean_bits`."""

    @functools.cached_property
    def view(self) -> View:
        """Everything as arrays."""
        return _compile_view(self)

    @functools.cached_property
    def error_budget(self) -> float:
        """The given `budget`, or else the total error of the `uniform` choice."""
        if self.budget is not None:
            return self.budget
        return math.fsum(of(self.view.error, self.view.uniform(str(self.uniform))))

    @property
    def error_limit(self) -> float:
        """The budget with a rounding tolerance: errors of 0.1 and 0.2 fit a budget of 0.3."""
        return self.error_budget * (1 + COMBINATORIAL)

    def summary(self) -> str:
        """Return one line that counts layers and choices."""
        layers = len(self.view.layers)
        choices = sum(len(layer_choices) for layer_choices in self.view.choices)
        return f"{counted(layers, 'layer')}, {counted(choices, 'choice')}"

    def cross_check(self) -> Iterator[Issue]:
        """Yield the missing fields, the first error in the rows, and an unknown `uniform`."""
        if self.budget is None and self.uniform is None:
            fix = "Give `budget`, or a baseline choice as `uniform`."
            yield Issue(code="missing-key", loc=(), message="there is no error budget", fix=fix)
        if self.objective == "finish_time" and self.link is None:
            message = "the finish time needs a link"
            fix = "Add `link: {bandwidth: 10 Gbit/s}`."
            yield Issue(code="bandwidth-missing", loc=("objective",), message=message, fix=fix)

        # Building the view reads and validates the rows.
        try:
            view = self.view
        except RowError as error:
            yield error.issue
            return
        for note in view.lookalikes():
            log.warning("%s", note)

        known = list(dict.fromkeys(name for choices in view.choices for name in choices))
        if self.uniform is not None and self.uniform not in known:
            message = f"no layer has `{self.uniform}`"
            fix = f"Use one of {', '.join(known[:9])}."
            yield Issue(code="uniform-unknown", loc=("uniform",), message=message, fix=fix)


def _compile_view(instance: GradientCompression) -> View:
    """Arrange the rows of `choices` as tables; raises `RowError`."""
    # Sizes may omit their unit if there is no link, since the plan then does not depend on it.
    default_unit = None if instance.link else "B"
    # `Rows` reads the list or the CSV file; its `columns` hold each field's values by row.
    rows = Rows(instance.choices, Choice, "choices", default_unit)
    rows_by_layer, ready_by_layer = _group_by_layer(rows)

    layers = sorted(rows_by_layer, key=lambda layer: ready_by_layer[layer])
    width = max(map(len, rows_by_layer.values()))
    if len(layers) * width > MAX_CELLS:
        message = f"{len(layers):,} layers x {width:,} choices exceed the limit of {MAX_CELLS:,}"
        raise rows.error("out-of-range", None, message, "List fewer choices.")

    # The input row of each cell of a table. Padding has -1, which selects an appended infinity.
    row_of_cell = np.full((len(layers), width), -1)
    choices = []
    for index, layer in enumerate(layers):
        row_of_choice = rows_by_layer[layer]
        row_of_cell[index, : len(row_of_choice)] = list(row_of_choice.values())
        choices.append({choice: column for column, choice in enumerate(row_of_choice)})

    def table(field: str) -> FloatArray:
        values: FloatArray = np.append(rows.columns[field], np.inf)[row_of_cell]
        return values

    size = table("size")
    time = table("encode_time")
    if instance.link is not None:
        time += instance.link.latency + size / instance.link.bandwidth

    ready = np.array([ready_by_layer[layer] for layer in layers])
    minimises_size = instance.objective == "size"
    return View(
        layers=layers,
        choices=choices,
        size=size,
        error=table("error"),
        encode_time=table("encode_time"),
        time=time,
        ready=ready,
        cost=size if minimises_size else time,
        release=np.zeros_like(ready) if minimises_size else ready,
    )


def _group_by_layer(rows: Rows) -> tuple[dict[str, dict[str, int]], dict[str, float]]:
    """Return the row of each choice of each layer, and when each layer is ready."""
    rows_by_layer: dict[str, dict[str, int]] = {}
    ready: dict[str, float] = {}
    columns = (rows.columns[name] for name in ("layer", "choice", "ready"))
    for row, (layer, choice, time) in enumerate(zip(*columns, strict=True)):
        row_of_choice = rows_by_layer.setdefault(layer, {})
        if choice in row_of_choice:
            raise rows.error("name-repeated", row, f"`{layer}` has `{choice}` twice", "Keep one.")
        row_of_choice[choice] = row

        # A time of zero means that this row does not give one.
        ready[layer] = ready.get(layer) or time
        if time not in (0, ready[layer]):
            message = f"`{layer}` is ready at {time} s here and at {ready[layer]} s above"
            raise rows.error("ready-differs", row, message, "Give one time per layer.")
    return rows_by_layer, ready
