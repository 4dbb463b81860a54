"""Certificates of lower bounds and of infeasibility for expert placement.

A result stores a certificate beside its plan. `bound` is the claimed lower bound on the objective,
and the other fields hold what verification needs to recompute it, such as dual variables (also
called prices or multipliers). Each kind of certificate serves some of the objectives:

    PeakCertificate       the load objectives, which add up the busiest GPU's load in each layer
    WindowCertificate     `affinity` and `max_link`, which count tokens that move between layers
    PartitionCertificate  traffic objectives, if the instance is small enough to enumerate
    FanOutCertificate     `fan_out`, which counts the destinations of each token
    PriceCertificate      `distance`, which adds up the tokens' ways to their experts and back
"""

from typing import Literal

from pydantic import Field

from planner.models.base.arrays import Floats, FloatTable, Integers
from planner.models.base.artefacts import Certificate
from planner.models.base.record import Index, Number, Record


class PeakCertificate(Certificate):
    """A lower bound on each layer's peak load, by counting replicas or enumerating packings."""

    kind: Literal["peaks"] = "peaks"
    bound: float
    exhausted: Floats | None = None
    """Per layer, a peak load that no placement goes below, as exhaustive search shows; 0 for a
    layer that was not searched."""
    multipliers: FloatTable | None = Field(default=None, exclude_if=lambda table: table is None)
    """For the objective `step_load`, whose steps (batches) share one set of replicas: positive
    dual variables [layers, replicas]. There is one for each extra replica that greedy replication
    would add if it saw the loads of just one step."""


class Window(Record):
    """A run of consecutive layers, with an upper bound on the tokens that stay on their GPU.

    The bound comes from one of three relaxations: a sub-graph bound if `prices` is given, a
    semidefinite bound if `multipliers` is given, and otherwise a spectral (eigenvalue) bound.
    """

    layers: Index
    """Number of layers; the next window starts at the last of them."""
    prices: Floats | None = None
    """For a window of two layers, a dual variable for each slot of the second layer."""
    multipliers: Integers | None = None
    """A symmetric matrix of dual variables, with one row for each slot of each layer. It is
    stored as its upper triangle, row by row, or as its diagonal alone."""
    scale: Number = 1.0
    """Tokens per unit of `multipliers`."""


class WindowCertificate(Certificate):
    """A lower bound on the tokens that change GPU, and node, between layers."""

    kind: Literal["windows"] = "windows"
    bound: float
    gpus: tuple[Window, ...] = ()
    """The windows for tokens that change GPU, from the first layer on. Pairs of layers after the
    last window use the sub-graph bound with all prices zero.
    """
    nodes: tuple[Window, ...] = ()
    """The same for tokens that change node."""


class PartitionCertificate(Certificate):
    """The optimum over all ways to divide each layer's experts; verification recomputes it."""

    kind: Literal["partitions"] = "partitions"
    bound: float


class FanOutCertificate(Certificate):
    """A lower bound on fan-out from the pairs of experts that can share a GPU."""

    kind: Literal["pairs"] = "pairs"
    bound: float


class PriceCertificate(Certificate):
    """A lower bound on `distance`, from the dual of placing the experts as a min-cost flow."""

    kind: Literal["prices"] = "prices"
    bound: float
    slot_prices: FloatTable
    """Dual variables [layers, GPUs] of the number of a GPU's slots in a layer; zero or more."""
    gpu_prices: Floats
    """Dual variables [GPUs] of the limit on a GPU's experts over all layers; zero or more."""


class ShortageCertificate(Certificate):
    """Proof that slots, memory, moves or the load cap are insufficient."""

    kind: Literal["shortage"] = "shortage"
    layer: Index | None = None
    """A layer that cannot meet the load cap, if that is the cause."""


class ConflictCertificate(Certificate):
    """Proof by Farkas' lemma that no placement of a layer meets `constraints`."""

    kind: Literal["conflict"] = "conflict"
    layer: Index
    multipliers: Floats
    """One for each row of the layer: its slots, experts, groups and moves, and then its rules."""


CERTIFICATES = (
    PeakCertificate,
    WindowCertificate,
    PartitionCertificate,
    FanOutCertificate,
    PriceCertificate,
    ShortageCertificate,
    ConflictCertificate,
)
