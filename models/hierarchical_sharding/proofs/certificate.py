"""Certificate schemas: lower bounds on the objective, and proofs that no plan fits in memory.

The policy is the user's restriction on the plans, such as the frameworks that must be able to run
them.
"""

from typing import Literal

from planner.models.base.arrays import Floats
from planner.models.base.artefacts import Certificate
from planner.models.base.record import Record


class EnumerationCertificate(Certificate):
    """Complete enumeration of uniform plans and their Pareto front; verification repeats it."""

    kind: Literal["enumeration"] = "enumeration"
    value: float
    """Minimum time of a plan that fits, in seconds."""
    memory: float
    """Minimum memory among the fastest plans, in bytes."""
    front_memory: Floats
    """Memory of the Pareto-optimal plans, ascending."""
    front_time: Floats
    """Their times, descending."""


class FloorCertificate(Certificate):
    """Every plan sends at least as much as one all-reduce of the gradients."""

    kind: Literal["floor"] = "floor"
    value: float
    """The resulting lower bound on the objective, in seconds."""


class Multipliers(Record):
    """Lagrange multipliers under which each layer picks its sharding independently.

    The layers are coupled by the memory limit, and by the overlap of communication with
    computation. The multipliers replace both by costs, for one pair of buffer sizes.
    """

    gather_unit: float
    """Valid for plans whose largest all-gather unit has at most this many parameters."""
    scatter_unit: float
    """The same limit for the largest reduce-scatter unit."""
    memory: float
    """Multiplier of the memory limit, in seconds per byte; zero or more."""
    forward: float = 1.0
    """Weight w, from 0 to 1, in the bound `w * communication + (1 - w) * computation` on the time
    of the forward pass. It is 1 if the two do not overlap."""
    backward: float = 1.0
    """The same for the backward pass."""


class MixedCertificate(Certificate):
    """The Lagrangian bound on mixed plans.

    All layers share one all-gather buffer and one reduce-scatter buffer. Each schedule and pair of
    buffer sizes is bounded separately, and the lowest of these bounds holds for all of them.
    """

    kind: Literal["mixed"] = "mixed"
    value: float
    """The lower bound on the objective, in seconds."""
    schedules: tuple[tuple[Multipliers, ...], ...]
    """For each schedule of the instance, the multipliers of each pair of buffer sizes. The pairs
    are in ascending order."""


class MemoryCertificate(Certificate):
    """The smallest memory of any plan exceeds the limit."""

    kind: Literal["memory"] = "memory"
    smallest: float
    """Bytes per device."""


class PolicyCertificate(Certificate):
    """Enumeration shows that no plan allowed by the policy fits in memory."""

    kind: Literal["policy"] = "policy"
    smallest: float | None
    """Minimum memory of such a plan, in bytes; `None` if the policy allows no plan."""


ShardingCertificate = (
    EnumerationCertificate
    | FloorCertificate
    | MixedCertificate
    | MemoryCertificate
    | PolicyCertificate
)
CERTIFICATES = (
    EnumerationCertificate,
    FloorCertificate,
    MixedCertificate,
    MemoryCertificate,
    PolicyCertificate,
)
