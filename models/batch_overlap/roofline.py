"""Roofline times of a tensor-parallel layer (NanoFlow, arXiv 2408.12757, section 3).

A layer has three dense operations: the key, query and value projections (KQV), the output
projection (O) and the feed-forward network (FFN). Each takes the longer of its compute time and its
memory time. Decode attention takes the time to read the KV cache, and the collectives take their
latency plus their bytes over the link bandwidth. All rates are peak rates.
"""

from collections.abc import Mapping
from typing import Annotated, Any, NamedTuple

from pydantic import Field

from planner.models.base.numbers import COUNT, NUMBER
from planner.models.base.quantities import Compute, Duration, Rate, Size
from planner.models.base.record import Count, Name, Record
from planner.models.descriptions.hardware import look_up
from planner.models.descriptions.preset import Preset

Amount = Annotated[float, Field(ge=1, le=1e15), COUNT]


class TimedOperation(NamedTuple):
    """An operation of a layer, for a given number of tokens."""

    name: str
    resource: str
    seconds: float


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
        """Return the catalog's values for the fields that the `preset` supplies."""
        if values.get("preset") is None:
            return {}
        entry = look_up("gpus", values["preset"], code="not-one-of")
        return {field: value for field, value in entry.items() if field in cls.model_fields}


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
        """The active parameters of one layer in KQV, O and the FFN, which has all the rest."""
        # The key and value projections produce exactly the values that are cached, so their
        # joint width follows from the cache. The query projection is hidden x hidden.
        key_value_width = self.kv_per_token / self.value_bytes / self.layers
        kqv = self.hidden * (self.hidden + key_value_width)
        output = self.hidden**2
        ffn = self.active / self.layers - kqv - output
        return kqv, output, ffn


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
        """Bytes of KV cache per token of a batch.

        With p prompt and d output tokens per request, a share d / (p + d) of a batch's tokens are
        decode tokens. Each of these has a context of p + d / 2 tokens on average.
        """
        p, d = self.workload.prompt, self.workload.output
        return self.model.kv_per_token * (p + d / 2) * d / (p + d)

    @property
    def largest_batch(self) -> float:
        """Tokens of the batch whose KV cache fills the memory beside the weights."""
        weight_bytes = self.model.value_bytes * self.model.parameters
        return (self.gpu.count * self.gpu.memory - weight_bytes) / self.cache

    @property
    def gather(self) -> float:
        """Seconds per token of one all-gather of activations, without latency."""
        token_bytes = self.model.hidden * self.model.value_bytes
        # Each of the N GPUs already holds 1 / N of the activations, and receives the rest.
        return token_bytes * (1 - 1 / self.gpu.count) / self.gpu.link_bandwidth

    def figures(self) -> dict[str, float]:
        """Return the metrics of the roofline, which hold for any plan."""
        gpu, model = self.gpu, self.model
        flops_per_token = 2 * model.active
        compute_per_token = flops_per_token / (gpu.count * gpu.peak)
        # A layer has two all-gathers, and an all-reduce that takes as long as two more.
        network_per_token = 4 * model.layers * self.gather
        # At the largest batch, weights and KV cache fill the memory, and one pass reads all of it.
        memory_read_time = gpu.memory / gpu.memory_bandwidth

        return {
            "largest_batch": int(self.largest_batch),
            "network_to_compute": network_per_token / compute_per_token,
            "memory_to_compute": memory_read_time / (self.largest_batch * compute_per_token),
            "best_throughput": gpu.peak / flops_per_token,  # Tokens per second and GPU.
        }

    def operations(self, tokens: int, *, is_part: bool = False) -> list[TimedOperation]:
        """Return the name, resource and seconds of each operation of one layer.

        `is_part` says that the tokens are one of several parts of a batch that run concurrently.
        """
        gpu, model = self.gpu, self.model
        peak = gpu.count * gpu.peak
        bandwidth = gpu.count * gpu.memory_bandwidth
        kqv_weights, output_weights, ffn_weights = model.weights

        # In a mixture of experts, only the experts that some token uses are read. With uniform
        # routing, a token skips an expert with the probability q = inactive / all FFN weights, so
        # a share q^tokens stays unread. A dense model has q = 0.
        inactive_weights = (model.parameters - model.active) / model.layers
        all_ffn_weights = ffn_weights + inactive_weights
        unread_share = (inactive_weights / all_ffn_weights) ** tokens
        ffn_weights_read = all_ffn_weights * (1 - unread_share)

        # A dense operation reads its weights and its input, and writes its output.
        activations = 2 * tokens * model.hidden
        memory_times = [
            (weights + activations) * model.value_bytes / bandwidth
            for weights in (kqv_weights, output_weights, ffn_weights_read)
        ]
        compute_times = [2 * tokens * weights / peak for weights in model.weights]
        kqv_time, output_time, ffn_time = (
            max(times) for times in zip(compute_times, memory_times, strict=True)
        )

        # If the batch is split, attention runs beside the dense operations of another part and
        # shares the memory bandwidth with them. So their memory times are added to its own.
        attention_time = tokens * self.cache / model.layers / bandwidth
        if is_part:
            attention_time += sum(memory_times)

        operations = [
            TimedOperation("kqv", "compute", kqv_time),
            TimedOperation("attention", "memory", attention_time),
            TimedOperation("gather_attention", "network", gpu.latency + tokens * self.gather),
            TimedOperation("o", "compute", output_time),
            TimedOperation("gather_o", "network", gpu.latency + tokens * self.gather),
            TimedOperation("ffn", "compute", ffn_time),
            TimedOperation("all_reduce", "network", gpu.latency + 2 * tokens * self.gather),
        ]
        if gpu.count > 1:
            return operations
        return [operation for operation in operations if operation.resource != "network"]
