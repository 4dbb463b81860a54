"""Input fields of wide-area training: the model, the link, the candidate schedules, and limits.

Several sites train copies of one model, and synchronise them by one of these *schedules*:

- `dp` (data parallelism) all-reduces the gradients in every step.
- `diloco` takes many *inner steps* at each site, and then all-reduces the change of the parameters,
  the *outer gradients*. An outer optimiser, with its own parameters and momentum, applies them.
- `streaming` does the same for one *fragment* of layers at a time.
- `overlap` is `streaming` with further training steps during each transfer.
- `co2` all-reduces the whole model while the next inner steps are computed.
"""

from typing import Annotated, Literal

from pydantic import AfterValidator, Field, PlainSerializer

from planner.models.base.instance import Instance
from planner.models.base.numbers import COUNT, NUMBER, SHARE, WHOLE
from planner.models.base.quantities import DURATION, AnySize, Duration, LinkRate, Quantity
from planner.models.base.record import Count, Name, Record

Schedule = Literal["dp", "diloco", "streaming", "overlap", "co2"]

# `WHOLE`, `NUMBER`, `COUNT` and `SHARE` say in which forms a user may write a number.
Layers = Annotated[int, Field(strict=True, ge=1, le=10_000), WHOLE]
Steps = Annotated[int, Field(strict=True, ge=1, le=1_000_000), WHOLE]
# A whole number of bits is stored as `16`, not `16.0`. Saved results hold a digest of their
# instance in that form, which would otherwise no longer match.
Bits = Annotated[
    float,
    Field(ge=0.001, le=64),
    NUMBER,
    AfterValidator(lambda bits: int(bits) if bits.is_integer() else bits),
    PlainSerializer(lambda bits: bits),
]
StepTime = Annotated[float, Field(gt=0), Quantity(DURATION)]


class TrainedModel(Record):
    """The model: identical layers, and the step time without communication."""

    layers: Layers
    """Number of layers, all identical."""
    parameters: Annotated[float, Field(ge=1, le=1e18), COUNT]
    """Parameters of the whole model; each layer holds an equal share."""
    step_time: StepTime
    """Compute time of one optimiser step, forward and backward."""
    gradient_bits: Bits = 16
    """Bits per parameter that plain data parallelism all-reduces in every step."""
    copy_bytes: Annotated[int, Field(strict=True, ge=1, le=16), WHOLE] = 4
    """Bytes per parameter of each copy of the model that the optimisers keep."""


class Pair(Record):
    """The link between two sites."""

    a: Name
    """One site."""
    b: Name
    """The other site."""
    bandwidth: LinkRate
    """Bandwidth per direction; if a pair is listed several times, the slowest counts."""


class Link(Record):
    """The wide-area link between sites; it carries one all-reduce at a time."""

    bandwidth: LinkRate | None = None
    """Bandwidth of each site. The objective `utilisation` needs either this or `between`."""
    participants: Annotated[int, Field(strict=True, ge=2, le=1_000_000), WHOLE] = 2
    """Number M of sites. In a ring all-reduce, each sends 2 (1 - 1/M) times the data."""
    latency: Duration = 0.0
    """Latency of each all-reduce, during which the link is busy."""
    between: tuple[Pair, ...] = ()
    """Pairwise bandwidths among up to 64 sites, instead of `bandwidth` and `participants`. The plan
    then includes a ring; unlisted pairs cannot be neighbours in it.
    """

    @property
    def sites(self) -> list[str]:
        """The sites of `between`, as they first occur."""
        return list(dict.fromkeys(name for pair in self.between for name in (pair.a, pair.b)))


class Choices(Record):
    """The candidate variants: every combination of these lists."""

    schedules: tuple[Schedule, ...] = ("dp", "diloco", "streaming", "overlap", "co2")
    """Candidate schedules."""
    inner_steps: tuple[Steps, ...] = (100,)
    """Steps between two synchronisations of the same parameters (H; CO2 calls it tau)."""
    fragment_layers: tuple[Layers, ...] = (3,)
    """Layers per fragment of the streaming schedules."""
    fragment_interval: tuple[Steps, ...] = ()
    """Steps between two fragments; by default spread evenly over the inner steps."""
    overlap_steps: tuple[Steps, ...] = (1,)
    """Extra steps that an all-reduce of the schedule `overlap` may take; fewer than every entry of
    `inner_steps`.
    """
    outer_bits: tuple[Bits, ...] = (16, 4)
    """Bits per parameter of outer gradients (all schedules but `dp`); may be fractional."""


class Search(Record):
    """The search range for the required bandwidth."""

    rule: Literal["continuous", "grid", "published"] = "continuous"
    """How the required bandwidth is found. `continuous`: the minimum bandwidth that reaches
    `target_utilisation`. `grid`: the lowest grid point that does. `published`: the highest grid
    point that does not, as in the Streaming DiLoCo paper.
    """
    lowest: LinkRate = 1.25e7
    """Lowest bandwidth to consider; 0.1 Gbit/s by default."""
    highest: LinkRate = 1.25e11
    """Highest bandwidth to consider; 1000 Gbit/s by default."""
    points: Annotated[int, Field(strict=True, ge=2, le=1_000), WHOLE] = 50
    """Number of grid points, logarithmically spaced."""


class Limits(Record):
    """Limits on memory, synchronisation period and staleness."""

    memory_overhead: AnySize | None = None
    """Maximum memory beyond plain data parallelism, summed over the devices of one site."""
    synchronisation_period: Count | None = None
    """Maximum steps between two synchronisations of the same parameters."""
    staleness: Annotated[int, Field(strict=True, ge=0, le=1_000_000), WHOLE] | None = None
    """Maximum steps computed while an all-reduce is in flight (`co2`: a whole period)."""


class Fields(Instance):
    """The fields of an instance, which its checks and the plans read."""

    problem: Literal["wan_training"]
    schema_version: Literal[1, 2]
    model: TrainedModel
    """The model to train."""
    link: Link = Link()
    """The network between the sites; by default there are two."""
    choices: Choices = Choices()
    """The schedules to choose from: every combination of the lists, at most 2,000."""
    rules: Literal["table", "web_simulator"] = "table"
    """The simulation rules: those of the utilisation table of Streaming DiLoCo, or of the DiLoCo
    Bandwidth Simulator.
    """
    offload: bool = False
    """Whether outer parameters and momentum stay in host memory between synchronisations."""
    objective: Literal["required_bandwidth", "utilisation"] = "required_bandwidth"
    """Minimise the required bandwidth, or maximise the compute utilisation."""
    target_utilisation: Annotated[float, Field(gt=0, lt=1), SHARE] | None = None
    """Target fraction of time spent computing; needed for `required_bandwidth`."""
    search: Search = Search()
    """The search range for the required bandwidth, and the grid of the utilisation curve."""
    limits: Limits = Limits()
    """Limits on memory, synchronisation period and staleness."""
