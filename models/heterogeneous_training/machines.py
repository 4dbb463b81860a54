"""What a user writes of the hardware: clusters, GPUs, network cards, links, scattered devices."""

from abc import abstractmethod
from collections.abc import Callable, Mapping
from typing import Annotated, Any, Literal

from pydantic import BeforeValidator, ConfigDict, Field, model_serializer, model_validator

from planner.models.base.faults import fault
from planner.models.base.numbers import NUMBER, SHARE, WHOLE
from planner.models.base.quantities import AnySize, Compute, Duration, LinkRate, Rate, Size
from planner.models.base.record import Name, Record, Text
from planner.models.descriptions.tables import NamedRecord, table
from planner.models.topologies.hardware import hardware

Degree = Annotated[int, Field(strict=True, ge=1, le=1_000_000), WHOLE]
Amount = Annotated[int, Field(strict=True, ge=0, le=1_000_000), WHOLE]
Efficiency = Annotated[float, Field(ge=1e-3, le=1), SHARE]
Factor = Annotated[float, Field(ge=1e-3, le=1e9), NUMBER]
Constant = Annotated[float, Field(ge=0, le=1e9), NUMBER]
Profiles = Mapping[str, Mapping[str, Any]]


def look_up(name: object, known: Profiles) -> dict[str, Any]:
    """Return the figures of a profile; case is ignored, and `H100` will do for `H100-80G`."""
    word = str(name).lower().removesuffix("b")
    found = [each for each in known if word in (each.lower(), each.lower().partition("-")[0])]
    if len(found) != 1:
        fix = f"Write one of {', '.join(found or known)}, or give the figures."
        raise fault("profile-unknown", f"no single profile is called `{name}`", fix)
    return {key: value for key, value in known[found[0]].items() if key != "source"}


def _named(profiles: Callable[[], Profiles], kind: type[Record]) -> BeforeValidator:
    """Replace a name by its figures, so that results stay valid when a profile is refitted."""

    def read(value: object) -> object:
        return {"name": value, **look_up(value, profiles())} if isinstance(value, str) else value

    return BeforeValidator(read, json_schema_input_type=str | kind)


class Gpu(Record):
    """One kind of GPU."""

    name: Text = "gpu"
    """What profiles of layers call it."""
    memory: Size
    """Capacity; see `limits.memory_share`."""
    peak: Compute | None = None
    """Of dense 16-bit matrix products; not needed where layers are profiled."""
    memory_bandwidth: Rate | None = None
    """Not needed where layers are profiled."""
    link_bandwidth: Rate = 300e9
    """What it sends to the other GPUs of its node."""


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


class Preset(Record):
    """A record in which a name gives the fields that are left out."""

    @classmethod
    @abstractmethod
    def preset(cls, values: Mapping[str, Any]) -> dict[str, Any]:
        """Return the fields that the name among these values gives."""

    @model_validator(mode="before")
    @classmethod
    def _filled(cls, values: Any) -> Any:
        return {**cls.preset(values), **values} if isinstance(values, Mapping) else values

    @model_serializer(mode="wrap")
    def _as_given(self, write: Callable[[Any], dict[str, Any]]) -> dict[str, Any]:
        """Leave out what the name gives, so that `--set` of another name has its effect."""
        values = write(self)
        if not (given := self.preset(values)):
            return values
        plain = self.model_validate(values | given)
        values = dict.fromkeys(given) | values
        return {
            key: x
            for key, x in values.items()
            if key not in given or getattr(plain, key) != getattr(self, key)
        }


class Nic(Preset):
    """The network cards that each node of a cluster has on one fabric."""

    model_config = ConfigDict(json_schema_extra={"required": ["fabric"]})

    fabric: Name
    """Nodes can talk over a fabric that both have, in whichever cluster they are."""
    profile: Name | None = None
    """Gives `protocol` and `bandwidth`: `EDR`, `HDR`, `NDR`, `XDR`, `RoCE-100`, `RoCE-200`,
    `RoCE-400`, `TCP-10`, `TCP-25` or `TCP-100`."""
    protocol: Literal["ib", "roce", "tcp"]
    """InfiniBand, RDMA over Ethernet, or sockets."""
    count: Amount = 1
    """Cards per node; 0 where they are down."""
    bandwidth: LinkRate
    """Of one card in one direction."""
    efficiency: Efficiency = 0.9
    """Share of it that transfers reach."""
    latency: Duration | None = None
    """One way; 2 us (ib), 4 us (roce) or 40 us (tcp) if not given."""
    devices: tuple[Name, ...] = ()
    """Their names on a node (`mlx5_0`, `eth0`), for the NCCL settings."""

    @classmethod
    def preset(cls, values: Mapping[str, Any]) -> dict[str, Any]:
        """Return the figures of the `profile`."""
        name = values.get("profile")
        return {} if name is None else look_up(name, hardware("nics"))


class Cluster(NamedRecord):
    """Nodes that are alike. Nodes with a dead card, or slow ones, are a cluster of their own."""

    name: Name
    """What plans and links call it."""
    nodes: Amount
    """0 where it is down."""
    gpus_per_node: Annotated[int, Field(strict=True, ge=1, le=1024), WHOLE] = 8
    """GPUs that reach each other at `gpu.link_bandwidth`."""
    gpu: Annotated[Gpu, _named(lambda: hardware("gpus"), Gpu)]
    """Its figures, or `V100-16G`, `V100-32G`, `A100-40G`, `A100-80G`, `A800-80G`, `H100-80G`,
    `H200-141G`, `B200-180G` or `GB200-186G`."""
    nics: tuple[Nic, ...] = Field(default=(), max_length=32)
    """One entry per fabric."""
    calibration: (
        Annotated[Calibration, _named(lambda: table("calibrations"), Calibration)] | None
    ) = None
    """Constants, or `a100`, `a100_one_node`, `h100` or `ideal`. If not given: `ideal` for profiled
    layers, `h100` above 500 TFLOP/s, else `a100`."""
    speed: Factor = 1.0
    """Layers take their time divided by this: 0.8 for stragglers."""
    hosts: tuple[Name, ...] = ()
    """Host names for launch files; `NAME-0`, `NAME-1`, ... if not given."""

    @property
    def gpus(self) -> int:
        """Number of GPUs."""
        return self.nodes * self.gpus_per_node

    def default_calibration(self) -> Calibration:
        """Return the constants that price a `model` where `calibration` is not given."""
        name = "h100" if (self.gpu.peak or 0) > 500e12 else "a100"
        constants = look_up(name, table("calibrations", self.edition))
        return Calibration.model_validate({"name": name, **constants})


class Link(Record):
    """What lies between two clusters on a fabric; without a link only their cards limit them."""

    a: Name
    """One cluster."""
    b: Name
    """The other."""
    fabric: Name | None = None
    """Every fabric that both have, if not given."""
    trunk: LinkRate | None = None
    """Rate in each direction that all transfers share; unlimited if not given."""
    latency: Duration = 0.0
    """One way, on top of that of the cards."""
    down: bool = False
    """Whether it carries nothing."""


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
