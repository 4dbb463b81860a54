"""Input schema of a layer graph: a DAG of layers, to be pipelined over identical devices."""

import functools

from pydantic import Field

from planner.models.base.quantities import AnySize, Duration, LinkRate, Size
from planner.models.base.record import Name, Record
from planner.models.heterogeneous_training.input.machines import Degree

MAX_CUTS = 300


class Variant(Record):
    """One way to run a layer, for one micro-batch on one device of its TP group."""

    name: Name = "plain"
    """Distinguishes variants with the same TP degree."""
    tensor: Degree = 1
    """Tensor-parallel degree."""
    time: Duration
    """Forward plus backward time."""
    weights: AnySize = 0.0
    """Size of the weights that replicas synchronise."""
    activations: AnySize = 0.0
    """Held for each micro-batch in flight."""
    memory: AnySize = 0.0
    """Fixed memory, including the weights."""
    sync: dict[Name, AnySize] = Field(default_factory=dict)
    """Per neighbouring layer: bytes that the TP group exchanges if that layer is in another stage.
    """


class GraphLayer(Record):
    """A node of the graph."""

    name: Name
    """Name used by other layers and by plans."""
    inputs: dict[Name, AnySize] = Field(default_factory=dict)
    """Bytes received per micro-batch from layers listed earlier."""
    variants: tuple[Variant, ...] = Field(min_length=1, max_length=64)
    """Alternatives; a plan picks one."""


class LayerGraph(Record):
    """Layers on identical devices, with TP and DP per stage (Piper, Tarnawski et al. 2021)."""

    devices: Degree
    """Maximum number of devices."""
    memory: Size
    """Memory per device."""
    bandwidth: LinkRate
    """Bandwidth between any two devices."""
    micro_batches: Degree
    """Micro-batches per optimizer step."""
    layers: tuple[GraphLayer, ...] = Field(min_length=1, max_length=MAX_CUTS - 1)
    """The layers in topological order."""

    @property
    def memory_limit(self) -> float:
        """Bytes of a device, with a tolerance for rounding."""
        return self.memory * (1 + 1e-12)

    @property
    def room(self) -> float:
        """Released name of `memory_limit`."""
        return self.memory_limit

    @functools.cached_property
    def datas(self) -> list[int]:
        """The data degrees that a stage may have, rising."""
        return [x for x in range(1, self.devices + 1) if self.micro_batches % x == 0]

    @functools.cached_property
    def neighbours(self) -> dict[str, dict[str, float]]:
        """The bytes of the edges into and out of each layer."""
        return {
            own.name: own.inputs
            | {
                layer.name: layer.inputs[own.name]
                for layer in self.layers
                if own.name in layer.inputs
            }
            for own in self.layers
        }

    @functools.cached_property
    def variants(self) -> dict[tuple[str, int], dict[str, Variant]]:
        """By layer and tensor degree, then by name."""
        return {
            (layer.name, own.tensor): {
                variant.name: variant for variant in layer.variants if variant.tensor == own.tensor
            }
            for layer in self.layers
            for own in layer.variants
        }

    def cuts(self) -> list[frozenset[str]]:
        """Return the downsets of the graph, each after its subsets; stops above `MAX_CUTS`.

        A downset contains the inputs of all its layers, so a stage boundary may follow it.
        """
        downsets = [frozenset[str]()]
        for layer in self.layers:
            if len(downsets) <= MAX_CUTS:
                downsets += [cut | {layer.name} for cut in downsets if cut.issuperset(layer.inputs)]
        return downsets
