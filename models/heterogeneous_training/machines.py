"""What a user writes of the hardware: clusters, GPUs, network cards, links, scattered devices."""

from typing import Annotated

from pydantic import Field

from planner.models.base.quantities import AnySize, Compute, Duration, LinkRate, Rate, Size
from planner.models.base.record import Name, Record, Text
from planner.models.descriptions.hardware import (
    Amount,
    Calibration,
    Degree,
    Efficiency,
    Factor,
    GpusPerNode,
    Link,
    LinkKind,
    Nic,
    Preset,
    default_calibration,
    named,
)
from planner.models.descriptions.job import Framework
from planner.models.descriptions.shipped import completed
from planner.models.descriptions.tables import NamedRecord

__all__ = [
    "Amount",
    "Calibration",
    "Cluster",
    "Degree",
    "Efficiency",
    "Gpu",
    "Link",
    "Nic",
    "Preset",
    "Region",
    "Scattered",
]


class Gpu(Record):
    """One kind of GPU."""

    name: Text = "gpu"
    """What profiles of layers call it."""
    memory: Size
    """Capacity; see `limits.memory_share`."""
    peak: Compute | None = None
    """Of dense 16-bit matrix products; not needed where layers are profiled."""
    peak_8bit: Compute | None = None
    """Of dense FP8 products; needed for `precision: fp8` and `mxfp8`."""
    peak_4bit: Compute | None = None
    """Of dense FP4 products; needed for `precision: nvfp4`."""
    memory_bandwidth: Rate | None = None
    """Not needed where layers are profiled."""
    link_bandwidth: Rate = 300e9
    """What it sends to the other GPUs of its node."""
    link: LinkKind = "switch"
    """With `mesh` and `pcie`, `link_bandwidth` is an upper limit, and results warn of that. With
    `measured` it is the bus bandwidth of nccl-tests, and the default `link_efficiency` is 1."""


class Cluster(NamedRecord):
    """Nodes that are alike. Nodes with a dead card, or slow ones, are a cluster of their own."""

    name: Name
    """What plans and links call it."""
    nodes: Amount
    """0 where it is down."""
    gpus_per_node: GpusPerNode = 8
    """GPUs of a host."""
    nodes_per_domain: Degree = 1
    """Consecutive nodes that share one NVLink domain: 18 in a GB200 NVL72 rack."""
    gpu: Annotated[Gpu, named("gpus", Gpu)]
    """Its figures, or a name such as `H100-80G` from the catalog of GPUs."""
    nics: tuple[Nic, ...] = Field(default=(), max_length=32)
    """One entry per fabric."""
    calibration: Annotated[Calibration, named("calibrations", Calibration)] | None = None
    """Constants, or `a100`, `a100_one_node`, `h100` or `ideal`. If not given: `ideal` for profiled
    layers, and for a `model` those shipped for the GPU and the framework. Cost model 1 takes `h100`
    above 500 TFLOP/s, else `a100`."""
    speed: Factor = 1.0
    """Layers take their time divided by this: 0.8 for stragglers."""
    hosts: tuple[Name, ...] = ()
    """Host names for launch files; `NAME-0`, `NAME-1`, ... if not given."""

    @property
    def gpus(self) -> int:
        """Number of GPUs."""
        return self.nodes * self.gpus_per_node

    @property
    def gpus_per_domain(self) -> int:
        """GPUs that reach each other at `gpu.link_bandwidth`."""
        return self.gpus_per_node * min(self.nodes_per_domain, max(self.nodes, 1))

    def default_calibration(self) -> Calibration:
        """Return the constants of cost model 1 where `calibration` is not given."""
        return default_calibration(self.gpu.peak, self.gpu.link, self.edition)

    def constants(self, framework: Framework | None) -> Calibration:
        """Return all constants of cost model 2: `calibration`, completed by the shipped ones."""
        return completed(self.calibration, self.gpu, framework or "megatron")


class Region(Record):
    """Devices that are alike towards all others; it may be a single one."""

    name: Name
    """What plans call it."""
    devices: Amount = 1
    """How many there are."""
    latency: tuple[Duration, ...]
    """To a device of each region, in their order; of two directions the slower counts."""
    bandwidth: tuple[LinkRate | None, ...]
    """Likewise; `null` from a single device to itself."""


class Scattered(Record):
    """Devices on slow networks, to be arranged in stages and replicas (DT-FM, Yuan et al. 2022)."""

    regions: tuple[Region, ...] = Field(min_length=1, max_length=512)
    """The rows of the matrices."""
    stages: Degree
    """Pipeline degree."""
    replicas: Degree
    """Data-parallel degree."""
    gradients: AnySize
    """Of one stage."""
    activations: AnySize
    """What a device hands to the next stage in an iteration."""
