"""The instance of a network split: a profile of the layers, and the link to the cloud.

The layers are rows, written in the instance or in a CSV file (a `Sidecar`). `NetworkSplit.view`
validates them and compiles them into a directed acyclic graph in topological order. Until they are
sorted, node 0 is the network's input and node r + 1 is the layer in row r.

`Rows` reads both forms of the layers: `rows.columns[field]` lists a field of `Layer` for all rows.
"""

import functools
import heapq
import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Annotated, Any, Literal

import numpy as np
from numpy.typing import NDArray
from pydantic import BeforeValidator, Field

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import Issue
from planner.models.base.instance import Instance
from planner.models.base.quantities import LINK_RATE, AnySize, Duration, LinkRate, Quantity
from planner.models.base.readable import counted
from planner.models.base.record import Name, Record
from planner.models.base.rows import RowError, Rows, or_file
from planner.models.base.sidecar import Sidecar

INPUT_ERRORS = {
    "layer-not-listed": (
        "A name does not match any layer.",
        "`after: [cnov1]`",
        "Correct the name.",
    ),
    "layer-cycle": ("A layer depends on itself.", "a after b after a", "Unroll the loop."),
}
MAX_LAYERS = 20_000
_LIKE_AFTER = re.compile(
    r"(inputs?|parents?|inbound|next)(.?(node|layer|name|id)s?)?|(pre[dv]|depend|succ|connected).*"
    r"|deps|from|bottoms?|reads",
    re.IGNORECASE,
)
"""Headings of CSV columns that probably list a layer's neighbours, as `after` does. Examples are
`inputs`, `parent_id`, `predecessors` and `depends_on`."""

Mask = NDArray[np.bool_]


def _listed(names: object) -> object:
    """Split a text of several names, such as `conv1, conv2`, at spaces, commas and semicolons."""
    if isinstance(names, str | int):
        return re.findall(r"[^\s,;]+", str(names))
    return names


Names = Annotated[
    tuple[Name, ...], BeforeValidator(_listed, json_schema_input_type=str | int | list[Name])
]


class Layer(Record):
    """A layer or operator, measured on both sides."""

    layer: Name
    """Its name."""
    after: Names | None = None
    """Layers whose outputs it reads, or `input`. If empty, it reads the input; if omitted, the
    previous layer."""
    device: Duration
    """Time on the device."""
    cloud: Duration
    """Time in the cloud."""
    output: AnySize
    """Size of its output as it would be sent."""


class Uplink(Record):
    """The link from the device to the cloud."""

    bandwidth: Annotated[float, Field(ge=0), Quantity(LINK_RATE)]
    """Zero for a device that is offline."""
    latency: Duration = 0.0
    """Paid once if anything is sent. Give the round-trip time if the device waits for the
    output."""


class Downlink(Record):
    """The link from the cloud back to the device."""

    bandwidth: LinkRate
    """Bandwidth at which the device downloads outputs."""


@dataclass(frozen=True, eq=False, slots=True)
class View:
    """The graph as arrays. Node 0 is the input, and the layers follow in running order.

    A split is given as a mask `local` [nodes] of the nodes on the device.
    """

    names: list[str]
    device: FloatArray
    """Seconds [nodes] on the device; the input takes no time."""
    cloud: FloatArray
    """Seconds [nodes] in the cloud."""
    output: FloatArray
    """Bytes [nodes] of the output tensor."""
    download: FloatArray
    """Bytes [nodes] to download if the node is in the cloud: its output, if no layer reads it."""
    tail: IntArray
    head: IntArray
    """The edges: node `head[e]` reads the output of the earlier node `tail[e]`."""
    pinned: Mask
    """The nodes that must be on the device: the input, and those in `on_device`."""

    def sent(self, local: Mask) -> IntArray:
        """Return the nodes on the device whose output the cloud reads."""
        return np.unique(self.tail[local[self.tail] & ~local[self.head]])

    def loads(self, local: Mask) -> FloatArray:
        """Return seconds on the device, bytes uploaded, seconds in the cloud, bytes downloaded."""
        uploaded = self.output[self.sent(local)].sum()
        downloaded = self.download[~local].sum()
        return np.array([self.device[local].sum(), uploaded, self.cloud[~local].sum(), downloaded])


class NetworkSplit(Instance):
    """Run the first layers of a neural network on the device and the others in the cloud."""

    problem: Literal["network_split"]
    """Name of the problem in the catalog."""
    schema_version: Literal[1, 2]
    units: Literal["physical"] = "physical"
    """Quantities carry their unit."""
    layers: Annotated[tuple[Layer, ...] | Sidecar, or_file(tuple[Layer, ...])]
    """The layers, or the name of a CSV file `layer,after,device_ms,cloud_ms,output_kB`."""
    input: AnySize
    """Size of the input, which originates on the device."""
    uplink: Uplink
    """The link to the cloud."""
    downlink: Downlink | None = None
    """The link back, for outputs that are made in the cloud; by default as fast as the uplink."""
    objective: Literal["latency", "throughput"] = "latency"
    """`latency` minimises the sum of device, upload, cloud and download time; `throughput`
    minimises the largest of the four (`period`)."""
    on_device: Names = ()
    """Layers that must stay on the device, for example to keep the raw input private."""

    @functools.cached_property
    def view(self) -> View:
        """Everything as arrays."""
        rows = Rows(self.layers, Layer, "layers")
        edges = _edges(rows)
        if isinstance(self.layers, Sidecar):
            _check_csv_columns(rows, self.layers, {tail for tail, _ in edges})

        # The inverse of the order gives each node its new number.
        order = _topological_order(rows, edges)
        new_number = np.argsort(order)
        tail, head = new_number[np.array(edges).T]  # [2, edges]

        def sorted_column(heading: str, value_of_input: object) -> NDArray[Any]:
            """Return a field of `Layer` for all nodes, in topological order."""
            return np.array([value_of_input, *rows.columns[heading]])[order]

        names = sorted_column("layer", "input")
        output = sorted_column("output", self.input)
        is_read = np.isin(np.arange(len(names)), tail)
        return View(
            names=names.tolist(),
            device=sorted_column("device", 0.0),
            cloud=sorted_column("cloud", 0.0),
            output=output,
            download=np.where(is_read, 0.0, output),
            tail=tail,
            head=head,
            pinned=np.append(True, np.isin(names[1:], self.on_device)),
        )

    @property
    def objective_name(self) -> str:
        """Name of the objective in results."""
        return "latency" if self.objective == "latency" else "period"

    @property
    def must_stay(self) -> Mask:
        """The nodes that may not leave the device: without a link, all."""
        return self.view.pinned | (self.uplink.bandwidth == 0)

    @property
    def pace(self) -> FloatArray:
        """The factors that convert the four values of `View.loads` into seconds."""
        # Without a link nothing may be sent, so 0 serves as a placeholder.
        seconds_per_byte = 1 / self.uplink.bandwidth if self.uplink.bandwidth else 0.0
        return self.pace_at(seconds_per_byte)

    def pace_at(self, upload_seconds: float) -> FloatArray:
        """Return `pace` for an uplink that takes so many seconds per byte."""
        download_seconds = 1 / self.downlink.bandwidth if self.downlink else upload_seconds
        return np.array([1, upload_seconds, 1, download_seconds])

    def latency_line(self, local: Mask) -> tuple[float, float]:
        """Return seconds and bytes such that a split's latency is seconds + bytes / uplink rate."""
        loads = self.view.loads(local)
        link_latency = 0 if local.all() else self.uplink.latency
        fixed_pace = self.pace_at(0)
        return float(loads @ fixed_pace + link_latency), float(
            loads @ (self.pace_at(1) - fixed_pace)
        )

    def summary(self) -> str:
        """Return one line that counts layers and edges."""
        view = self.view
        return f"{counted(len(view.names) - 1, 'layer')}, {counted(len(view.tail), 'edge')}"

    def cross_check(self) -> Iterator[Issue]:
        """Yield the first error of the rows, or the unknown names in `on_device`."""
        try:
            for name in sorted(set(self.on_device) - set(self.view.names[1:])):
                message = f"there is no layer `{name}`"
                fix = "Use a name from `layers`."
                yield Issue(code="layer-not-listed", loc=("on_device",), message=message, fix=fix)
        except RowError as error:
            yield error.issue


def _edges(rows: Rows) -> list[tuple[int, int]]:
    """Return the edges (tail, head), where the head reads the tail's output. Raises `RowError`."""
    if len(rows.columns["layer"]) > MAX_LAYERS:
        message = f"there are more than {MAX_LAYERS:,} layers"
        raise rows.error("out-of-range", None, message, "Merge operators into blocks.")

    node_of: dict[str, int] = {}
    for row, name in enumerate(rows.columns["layer"]):
        if name in node_of:
            fix = "Give each call of a layer a unique name."
            raise rows.error("name-repeated", row, f"`{name}` is listed twice", fix)
        node_of[name] = row + 1
    node_of.setdefault("input", 0)  # A layer may itself be called `input`.

    edges = []
    for row, after in enumerate(rows.columns["after"]):
        head = row + 1
        if after is None:
            tails = [head - 1]  # The previous layer.
        elif not after:
            tails = [0]  # The input.
        else:
            unknown = [name for name in after if name not in node_of]
            if unknown:
                fix = "Name layers or `input` in `after`, separated by spaces."
                raise rows.error("layer-not-listed", row, f"there is no layer `{unknown[0]}`", fix)
            tails = sorted({node_of[name] for name in after})
        edges += [(tail, head) for tail in tails]
    return edges


def _check_csv_columns(rows: Rows, table: Sidecar, nodes_with_readers: set[int]) -> None:
    """Raise `RowError` if a CSV file would probably not give the graph that the user means."""
    names = rows.columns["layer"]
    after = rows.columns["after"]

    # Without a column `after` the layers form a chain, even if another column lists the edges. In a
    # CSV file, `after` is `None` only if the whole column is missing; an empty cell gives `()`.
    if after[0] is None:
        for heading in table.content.arrays:  # All columns of the file.
            if _LIKE_AFTER.fullmatch(heading):
                fix = "List what each layer reads in a column `after`; for a chain, drop this one."
                raise rows.error("sidecar-array", None, f"the column `{heading}` is not read", fix)

    # An empty cell means the input. Except for the first such cell, the user may instead mean the
    # layer in the row above, especially if nothing else reads that layer.
    empty_rows = [row for row, inputs in enumerate(after) if inputs == ()]
    for row in empty_rows[1:]:
        node_above = row  # Nodes count from 1, and rows from 0.
        if node_above not in nodes_with_readers:
            message = f"`after` is empty, and nothing reads `{names[row - 1]}` above"
            fix = f"Write `{names[row - 1]}` or `input`; for a chain, drop the column."
            raise rows.error("sidecar-table", row, message, fix)


def _topological_order(rows: Rows, edges: list[tuple[int, int]]) -> list[int]:
    """Return the nodes by Kahn's algorithm, with ties in row order. Raises `RowError` on cycles."""
    # For each node, the number of its inputs that are not yet in the order.
    missing_inputs = np.bincount([head for _, head in edges]).tolist()
    readers: list[list[int]] = [[] for _ in missing_inputs]
    for tail, head in edges:
        readers[tail].append(head)

    order = []
    ready = [0]
    while ready:
        node = heapq.heappop(ready)
        order.append(node)
        for head in readers[node]:
            missing_inputs[head] -= 1
            if not missing_inputs[head]:
                heapq.heappush(ready, head)

    if any(missing_inputs):
        unsorted_input = {head: tail for tail, head in edges if missing_inputs[tail]}
        node = _node_on_cycle(unsorted_input)
        message = f"`{rows.columns['layer'][node - 1]}` depends on its own output"
        raise rows.error("layer-cycle", node - 1, message, "Correct `after`, or unroll the loop.")
    return order


def _node_on_cycle(input_of: dict[int, int]) -> int:
    """Walk from node to input, and return the first node that is visited twice."""
    visited = set()
    node = min(input_of)
    while node not in visited:
        visited.add(node)
        node = input_of[node]
    return node
