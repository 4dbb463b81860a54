"""Certificates of lower bounds and of infeasibility for expert placement.

A result stores a certificate beside its plan. `bound` is the claimed lower bound on the objective,
and the other fields hold the dual variables that `check.py` needs to recompute it. The bounds are
derived in the other modules of this folder:

    PeakCertificate       load objectives         peaks, packings, shared_replicas
    WindowCertificate     `affinity`, `max_link`  locality
    PartitionCertificate  small traffic problems  partitions
    FanOutCertificate     `fan_out`               locality
    PriceCertificate      `distance`              check
    ShortageCertificate   no placement exists     infeasibility

A *slot* holds one expert of one layer on a GPU. A layer's *peak* is the load of its busiest GPU.
A *window* is a run of consecutive layers that is bounded as a whole. *Prices* are dual variables.
A step (batch) *wants* the replicas that greedy replication would add for that step's loads alone.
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
    """Per layer, a peak that no packing goes below; 0 if only counting is used."""
    multipliers: FloatTable | None = Field(default=None, exclude_if=lambda table: table is None)
    """For `step_load`: positive duals [layers, replicas] of the spare replicas that steps want."""


class Window(Record):
    """Multipliers that bound the tokens staying on their GPU over consecutive layers."""

    layers: Index
    """Number of layers; the next window starts at the last of them."""
    prices: Floats | None = None
    """Sub-graph bound for two layers: a dual variable for each slot of the second."""
    multipliers: Integers | None = None
    """Semidefinite bound: an upper triangle by rows, one row for each slot of each layer, or
    only its diagonal. With neither prices nor multipliers the bound is the spectral one."""
    scale: Number = 1.0
    """Tokens per unit of `multipliers`."""


class WindowCertificate(Certificate):
    """A lower bound on the tokens that change GPU, and node, between layers."""

    kind: Literal["windows"] = "windows"
    bound: float
    gpus: tuple[Window, ...] = ()
    """Windows from the first layer on; later pairs of layers use the sub-graph bound with zero
    duals.
    """
    nodes: tuple[Window, ...] = ()


class PartitionCertificate(Certificate):
    """The optimum over all partitions of all layers; verification recomputes it."""

    kind: Literal["partitions"] = "partitions"
    bound: float


class FanOutCertificate(Certificate):
    """A lower bound on fan-out from the pairs of experts that can share a GPU."""

    kind: Literal["pairs"] = "pairs"
    bound: float


class PriceCertificate(Certificate):
    """The dual of the min-cost flow."""

    kind: Literal["prices"] = "prices"
    bound: float
    slot_prices: FloatTable
    """[layers, GPUs], zero or more."""
    gpu_prices: Floats
    """[GPUs], zero or more."""


class ShortageCertificate(Certificate):
    """Proof that slots, memory, moves or the load cap are insufficient."""

    kind: Literal["shortage"] = "shortage"
    layer: Index | None = None
    """A layer that cannot meet the load cap, if that is the cause."""


CERTIFICATES = (
    PeakCertificate,
    WindowCertificate,
    PartitionCertificate,
    FanOutCertificate,
    PriceCertificate,
    ShortageCertificate,
)
