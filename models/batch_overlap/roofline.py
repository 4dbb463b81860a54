"""Times of a tensor-parallel layer from data sheets (NanoFlow, arXiv 2408.12757, section 3)."""

from collections.abc import Mapping
from typing import Annotated, Any

from pydantic import Field

from planner.models.base.numbers import COUNT, NUMBER
from planner.models.base.quantities import Compute, Duration, Rate, Size
from planner.models.base.record import Count, Name, Record
from planner.models.descriptions.hardware import Preset, look_up

Amount = Annotated[float, Field(ge=1, le=1e15), COUNT]


class Gpus(Preset):
    """The tensor-parallel group of GPUs."""

    count: Count
    """Degree of tensor parallelism, N."""
    preset: Name | None = None
    """A GPU name such as `A100-80G`; supplies defaults for the next four fields."""
    peak: Compute = Field(default_factory=float)
    """Dense FLOP/s of one GPU, F; prefer a measured value."""
    memory: Size = Field(default_factory=float)
    """Memory of one GPU, M."""
    memory_bandwidth: Rate = Field(default_factory=float)
    """Memory bandwidth of one GPU, W."""
    link_bandwidth: Rate = Field(default_factory=float)
    """Bandwidth from one GPU to the others in one direction, V: half of what most data sheets
    state.
    """
    latency: Duration = 0.0
    """Latency of each collective."""

    @classmethod
    def named_fields(cls, values: Mapping[str, Any]) -> dict[str, Any]:
        """Return the figures of the `preset`."""
        if values.get("preset") is None:
            return {}
        figures = look_up("gpus", values["preset"], code="not-one-of")
        return {field: each for field, each in figures.items() if field in cls.model_fields}


class ServedModel(Record):
    """A decoder with identical layers."""

    hidden: Count
    """Hidden size, D."""
    layers: Count
    """Number of layers, L."""
    parameters: Amount
    """All parameters; experts take memory whether active or not."""
    active_parameters: Amount | None = None
    """Parameters active per token; by default all."""
    value_bytes: Annotated[float, Field(ge=0.125, le=8), NUMBER] = 2
    """Bytes of a parameter or an activation, S."""
    kv_per_token: Size
    """KV cache of one token over all layers, k."""

    @property
    def active(self) -> float:
        """Parameters that one token uses."""
        return self.active_parameters or self.parameters

    @property
    def weights(self) -> tuple[float, float, float]:
        """Active parameters of a layer in KQV, in O and, all the rest, in the FFN."""
        kqv = self.hidden * (self.hidden + self.kv_per_token / self.value_bytes / self.layers)
        return kqv, self.hidden**2, self.active / self.layers - kqv - self.hidden**2


class Requests(Record):
    """The mean request."""

    prompt: Amount
    """Prompt tokens, p."""
    output: Amount
    """Output tokens, d."""


class Estimate(Record):
    """Hardware, model and requests, from which the times of a layer are estimated."""

    gpu: Gpus
    """The GPUs."""
    model: ServedModel
    """The served model."""
    workload: Requests
    """The mean request."""

    @property
    def cache(self) -> float:
        """Bytes of KV cache per token of a batch: d of p + d decode, each after p + d/2."""
        p, d = self.workload.prompt, self.workload.output
        return self.model.kv_per_token * (p + d / 2) * d / (p + d)

    @property
    def largest_batch(self) -> float:
        """Tokens of the batch whose KV cache fills the memory beside the weights."""
        weights = self.model.value_bytes * self.model.parameters
        return (self.gpu.count * self.gpu.memory - weights) / self.cache

    @property
    def gather(self) -> float:
        """Seconds per token of an all-gather; a layer sends four times as much."""
        size = self.model.hidden * self.model.value_bytes
        return size * (1 - 1 / self.gpu.count) / self.gpu.link_bandwidth

    def figures(self) -> dict[str, float]:
        """Return the metrics of the roofline, which hold for any plan."""
        gpu, model = self.gpu, self.model
        compute = 2 * model.active / (gpu.count * gpu.peak)
        return {
            "largest_batch": int(self.largest_batch),
            "network_to_compute": 4 * model.layers * self.gather / compute,
            "memory_to_compute": gpu.memory / gpu.memory_bandwidth / (self.largest_batch * compute),
            "best_throughput": gpu.peak / (2 * model.active),
        }

    def operations(self, tokens: int, *, is_part: bool = False) -> list[tuple[str, str, float]]:
        """Return name, resource and seconds of the operations of one layer of a batch or a part."""
        gpu, model = self.gpu, self.model
        peak, bandwidth = gpu.count * gpu.peak, gpu.count * gpu.memory_bandwidth
        kqv, o, ffn = model.weights
        idle = (model.parameters - model.active) / model.layers
        # Every part reads the weights again, of experts those that even routing touches.
        read = kqv, o, (ffn + idle) * (1 - (idle / (ffn + idle)) ** tokens)
        moving = [(n + 2 * tokens * model.hidden) * model.value_bytes / bandwidth for n in read]
        dense = [max(2 * tokens * n / peak, t) for n, t in zip(model.weights, moving, strict=True)]
        # Beside dense operations, attention has only the bandwidth that they leave.
        attention = tokens * self.cache / model.layers / bandwidth + is_part * sum(moving)
        rows = [
            ("kqv", "compute", dense[0]),
            ("attention", "memory", attention),
            ("gather_attention", "network", gpu.latency + tokens * self.gather),
            ("o", "compute", dense[1]),
            ("gather_o", "network", gpu.latency + tokens * self.gather),
            ("ffn", "compute", dense[2]),
            ("all_reduce", "network", gpu.latency + 2 * tokens * self.gather),
        ]
        return [row for row in rows if gpu.count > 1 or row[1] != "network"]
