"""GPUs, NICs, links and calibrations, and the catalog of their names (`hardware.toml`)."""

from abc import abstractmethod
from collections.abc import Callable, Mapping
from typing import Annotated, Any, Literal

from pydantic import BeforeValidator, ConfigDict, Field, model_serializer, model_validator

from planner.models.base.numbers import NUMBER, SHARE, WHOLE
from planner.models.base.quantities import AnySize, Compute, Duration, LinkRate, Rate, Size
from planner.models.base.record import Name, Record, Text
from planner.models.descriptions import names
from planner.models.descriptions.tables import Edition, table

FAULTS = {
    "profile-unknown": (
        "No GPU, NIC or calibration of the catalog has this name, or several have.",
        "`gpu: A100`",
        "Write one of those listed, or give the figures.",
    ),
}

Degree = Annotated[int, Field(strict=True, ge=1, le=1_000_000), WHOLE]
Amount = Annotated[int, Field(strict=True, ge=0, le=1_000_000), WHOLE]
GpusPerNode = Annotated[int, Field(strict=True, ge=1, le=1024), WHOLE]
Efficiency = Annotated[float, Field(ge=1e-3, le=1), SHARE]
Share = Annotated[float, Field(ge=0, le=1), SHARE]
Factor = Annotated[float, Field(ge=1e-3, le=1e9), NUMBER]
Constant = Annotated[float, Field(ge=0, le=1e9), NUMBER]

Section = Literal["gpus", "nics", "calibrations"]
LinkKind = Literal["switch", "mesh", "pcie", "measured"]

LATENCY = {"ib": 2e-6, "roce": 4e-6, "tcp": 40e-6}
"""Seconds one way of a NIC whose `latency` is not given. Stored results depend on these."""

LINK_LIMITS = {
    "pcie": "That is the line rate of PCIe; collectives through the host reach far less.",
    "mesh": "On a mesh only a group of all GPUs of a node reaches that.",
}
"""Why `link_bandwidth` is an upper limit, by the kind of link."""

_ENTRY = {"gpus": "GPU", "nics": "NIC", "calibrations": "calibration"}
_ABOUT = ("source", "aliases", "is_variant")


def catalog(section: Section, edition: Edition | None = None) -> names.Catalog:
    """Return the entries of a section by name, with quantities as a user would write them."""
    if section == "calibrations":
        return table(section, edition)
    entries = table("hardware", edition).get(section, {})
    return {key: {**entry, "aliases": _aliases(key, entry)} for key, entry in entries.items()}


def _aliases(key: str, entry: Mapping[str, Any]) -> list[str]:
    """Return the other names of an entry: `H100-80GB` and `H100` for `H100-80G`."""
    in_bytes = [f"{key}B"] if key.endswith("G") else []
    family = [] if entry.get("is_variant") else [key.partition("-")[0]]
    return [*entry.get("aliases", ()), *in_bytes, *family]


def look_up(
    section: Section, name: object, edition: Edition | None = None, code: str = "profile-unknown"
) -> dict[str, Any]:
    """Return the figures behind a name; an unknown name is a validation error with `code`."""
    known = catalog(section, edition)
    key = names.find(name, known, code=code, what=_ENTRY[section], otherwise="give the figures")
    return {field: value for field, value in known[key].items() if field not in _ABOUT}


def named(section: Section, record: type[Record]) -> BeforeValidator:
    """Let a field take `NAME` or `{base: NAME, ...}`, and replace the name by its figures."""

    def read(value: object) -> object:
        if isinstance(value, str):
            value = {"base": value}
        if not isinstance(value, Mapping) or "base" not in value:
            return value
        figures = look_up(section, value["base"])
        own = {field: each for field, each in value.items() if field != "base"}
        if "link_bandwidth" in own and figures.get("link") in LINK_LIMITS:
            figures["link"] = "measured"  # The notes on these links ask for a measurement.
        known = {field: each for field, each in figures.items() if field in record.model_fields}
        return {"name": value["base"], **known, **own}

    based = Annotated[dict[str, Any], Field(json_schema_extra={"required": ["base"]})]
    return BeforeValidator(read, json_schema_input_type=str | record | based)


class Gpu(Record):
    """One kind of GPU, with the rates of its data sheet."""

    name: Text = "gpu"
    """What results call it."""
    memory: Size
    """Capacity as the driver reports it."""
    peak: Compute | None = None
    """Rate of dense 16-bit matrix products."""
    peak_8bit: Compute | None = None
    """Rate of dense FP8 matrix products."""
    peak_4bit: Compute | None = None
    """Rate of dense FP4 matrix products."""
    memory_bandwidth: Rate | None = None
    """Bandwidth of its memory."""
    link_bandwidth: Rate | None = None
    """What it sends to the other GPUs of its node, one way. Required where a node has several."""
    link: LinkKind = "switch"
    """How these GPUs are connected. With `mesh`, a group of j of a node's n GPUs reaches
    (j - 1) / (n - 1) of `link_bandwidth`; with `pcie` it is the line rate, an upper limit. With
    `measured` it is the bus bandwidth of nccl-tests, and the default `link_efficiency` is 1."""


class Calibration(Record):
    """How far software stays below the data sheet; `planner import training-runs` fits it."""

    name: Text | None = None
    """Where the constants come from."""
    matrix_efficiency: Efficiency = 1.0
    """Share of the peak that large matrix products reach."""
    matrix_width: Constant = 0.0
    """Hidden size per GPU at which they reach half of that."""
    kernel_time: Duration = 0.0
    """Fixed time of the GPU for the forward pass of a layer."""
    token_bytes: Constant = 0.0
    """Memory traffic of norms, residuals and dropout per token and hidden unit."""
    score_bytes: Constant = 0.0
    """Memory traffic per attention score, without FlashAttention."""
    logit_bytes: Constant = 0.0
    """Memory traffic per logit in the forward pass."""
    update_bytes: Constant = 0.0
    """Memory traffic of the optimizer per parameter."""
    launch_time: Duration = 0.0
    """Time of the host to launch the forward pass of a layer; small layers wait for it."""
    collective_launch: Duration = 0.0
    """What tensor parallelism adds to that."""
    batch_time: Duration = 0.0
    """Fixed time of the loss per micro-batch."""
    link_efficiency: Efficiency = 1.0
    """Share of `link_bandwidth` that large collectives reach."""
    collective_time: Duration = 0.0
    """Fixed time of an all-reduce of a tensor group."""
    send_time: Duration = 0.0
    """Delay between stages beside that of the wire, per GB that a GPU sends."""

    # These refine the terms above, so their defaults change nothing.
    attention_speed: Factor = 1.0
    """FLOP/s of FlashAttention as a share of those of the matrix products."""
    attention_keys: Constant = 0.0
    """Keys that take as long as starting FlashAttention for a query."""
    softmax_flop: Constant = 0.0
    """FLOP that take as long as the softmax of one score in FlashAttention."""
    inner_bytes: Constant = 0.0
    """Memory traffic per element between two matrices of a layer."""
    weight_bytes: Constant = 0.0
    """Memory traffic per dense parameter in the forward pass that the products do not hide."""
    network_efficiency: Efficiency = 1.0
    """Share of the rate of the NICs, after their own `efficiency`, that collectives reach."""
    small_group_loss: Annotated[float, Field(ge=0, le=1e3), NUMBER] = 0.0
    """A group of j GPUs in an NVLink domain takes 1 + this / j times as long per byte."""
    hop_time: Duration = 0.0
    """Latency of each hop of a tensor group's ring inside an NVLink domain."""
    buckets_per_gb: Constant = 0.0
    """Collectives in which a GB of gradients is reduced; each pays the latency of its ring."""
    gradients_exposed: Share = 0.1256
    """Share of an overlapped all-reduce of gradients that still delays a pass; the default is
    Galvatron's figure for A100."""
    optimizer_exposed: Share = 0.1256
    """The same for the reduce-scatter and all-gather of a sharded optimizer."""

    # These price further mechanisms. One that is not given has the value shipped for the GPU.
    fp8_efficiency: Efficiency | None = None
    """Share of the gain of `peak_8bit` over `peak` that `fp8` products reach."""
    mxfp8_efficiency: Efficiency | None = None
    """The same for `mxfp8`."""
    nvfp4_efficiency: Efficiency | None = None
    """The same for `nvfp4` and `peak_4bit`."""
    cast_bytes: Constant | None = None
    """What these precisions add to `inner_bytes`."""
    tensor_exposed: Share | None = None
    """Share of overlapped tensor-parallel communication that still delays a pass."""
    context_exposed: Share | None = None
    """The same for the ring of context parallelism."""
    experts_exposed: Share | None = None
    """The same for the exchange of tokens between experts."""
    sharding_exposed: Share | None = None
    """The same for the collectives of FSDP."""
    context_time: Duration | None = None
    """Fixed time of a step of a context ring."""
    context_launch: Duration | None = None
    """What such a step adds to `launch_time`."""
    expert_efficiency: Efficiency | None = None
    """FLOP/s of the grouped products of routed experts as a share of those of dense ones."""
    expert_weight_bytes: Constant | None = None
    """As `weight_bytes`, for routed experts."""
    routing_bytes: Constant | None = None
    """Memory traffic of sorting tokens for their experts, per copy of a token and hidden unit."""
    alltoall_bytes: Constant | None = None
    """What the `alltoall` dispatcher adds to that."""
    routing_time: Duration | None = None
    """Time for which the GPU waits for its host in the forward pass of an MoE layer."""
    expert_time: Duration | None = None
    """What each routed expert of a GPU adds to that in Megatron-LM, which launches them in turn."""
    expert_launch: Duration | None = None
    """What an MoE layer adds to `launch_time`."""
    exchange_efficiency: Efficiency | None = None
    """Rate of an exchange of tokens over NICs as a share of that of a ring."""
    partial_graph_launch: Share | None = None
    """Share of the host's time that `cuda_graphs: partial` leaves."""
    handoff_time: Duration | None = None
    """Fixed time of each pass of a chunk of a pipeline; 0 beside constants that omit it."""
    logit_memory: Constant | None = None
    """Bytes that the loss holds per logit."""
    reserved_share: Constant | None = None
    """What PyTorch reserves beyond the allocated memory, as a share of it."""
    reserved_size: AnySize | None = None
    """What it reserves beside that."""

    dense_error: Constant | None = None
    """Mean relative error of the iteration time on runs that the fit did not see, for dense models
    without FSDP; unknown if not given."""
    fsdp_error: Constant | None = None
    """The same for dense models under FSDP."""
    moe_error: Constant | None = None
    """The same for models with experts."""


CONSTANTS = tuple(
    name for name in Calibration.model_fields if name != "name" and not name.endswith("error")
)
"""The fields that enter a price."""

IDEAL_MECHANISMS: dict[str, float] = {
    name: 1.0 if name.endswith("efficiency") else 0.0
    for name in CONSTANTS
    if Calibration.model_fields[name].default is None
} | {"logit_memory": 2.0}
"""The constants of the further mechanisms for software without any loss."""


def default_calibration(
    peak: float | None, link: LinkKind, edition: Edition | None = None
) -> Calibration:
    """Return the constants for a GPU of `peak` FLOP/s for which no calibration is given."""
    name = "h100" if (peak or 0) > 500e12 else "a100"
    constants = {"name": name, **look_up("calibrations", name, edition)}
    if link == "measured":
        constants["link_efficiency"] = 1.0  # The measurement includes the losses.
    return Calibration.model_validate(constants)


class Preset(Record):
    """A record in which a name gives the fields that are left out."""

    @classmethod
    @abstractmethod
    def named_fields(cls, values: Mapping[str, Any]) -> dict[str, Any]:
        """Return the fields that the name among these values gives."""

    @model_validator(mode="before")
    @classmethod
    def _filled(cls, values: Any) -> Any:
        return {**cls.named_fields(values), **values} if isinstance(values, Mapping) else values

    @model_serializer(mode="wrap")
    def _as_given(self, write: Callable[[Any], dict[str, Any]]) -> dict[str, Any]:
        """Leave out what the name gives, so that `--set` of another name has its effect."""
        values = write(self)
        if not (given := self.named_fields(values)):
            return values
        plain = self.model_validate(values | given)
        values = dict.fromkeys(given) | values
        return {
            key: x
            for key, x in values.items()
            if key not in given or getattr(plain, key) != getattr(self, key)
        }


class Nic(Preset):
    """The NICs that each node of a cluster has on one fabric."""

    model_config = ConfigDict(json_schema_extra={"required": ["fabric"]})

    fabric: Name
    """Nodes can talk over a fabric that both have, in whichever cluster they are."""
    profile: Name | None = None
    """Gives `protocol` and `bandwidth`: `EDR`, `HDR`, `NDR`, `XDR`, `RoCE-100`, `RoCE-200`,
    `RoCE-400`, `TCP-10`, `TCP-25` or `TCP-100`."""
    protocol: Literal["ib", "roce", "tcp"]
    """InfiniBand, RDMA over Ethernet, or sockets."""
    count: Amount = 1
    """NICs per node; 0 where they are down."""
    bandwidth: LinkRate
    """Of one NIC in one direction."""
    efficiency: Efficiency = 0.9
    """Share of it that transfers reach."""
    latency: Duration | None = None
    """One way; 2 us (ib), 4 us (roce) or 40 us (tcp) if not given."""
    devices: tuple[Name, ...] = ()
    """Their names on a node (`mlx5_0`, `eth0`), for the NCCL settings."""

    @classmethod
    def named_fields(cls, values: Mapping[str, Any]) -> dict[str, Any]:
        """Return the figures of the `profile`."""
        name = values.get("profile")
        return {} if name is None else look_up("nics", name)


class Link(Record):
    """What lies between two clusters on a fabric; without a link only their NICs limit them."""

    a: Name
    """One cluster."""
    b: Name
    """The other."""
    fabric: Name | None = None
    """Every fabric that both have, if not given."""
    trunk: LinkRate | None = None
    """Rate in each direction that all transfers share; unlimited if not given."""
    latency: Duration = 0.0
    """One way, on top of that of the NICs."""
    down: bool = False
    """Whether it carries nothing."""
