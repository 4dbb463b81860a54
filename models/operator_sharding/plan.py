"""Plans: a sharding of each operator and parameter, or the pipeline stages of a GNN."""

from typing import Literal

from planner.models.base.artefacts import Plan
from planner.models.base.record import Count, Name, Record
from planner.models.operator_sharding.input.fields import Written


class OperatorChoice(Record):
    """How one operator runs."""

    name: Name
    signature: Written
    """Per mesh dimension: the sharded axis, `B` (replicated), or `P`, `P0`, `P1` (partial sums pass
    through). `t.2 t.1` means that the second dimension shards first.
    """


class ParameterChoice(Record):
    """The placement in which one parameter is stored between steps."""

    name: Name
    placement: Written
    """Per mesh dimension `S0`, `S1`, ... or `B`."""
    state: Written | None = None
    """Placement of its gradient and optimizer state; by default that of the parameter."""


class SignaturePlan(Plan):
    """Every operator and parameter once, in any order; resharding takes the fastest path."""

    kind: Literal["signatures"] = "signatures"
    operators: tuple[OperatorChoice, ...]
    parameters: tuple[ParameterChoice, ...] = ()


class StagePlan(Plan):
    """A pipeline over the layers of a GNN; the devices of a stage share the graph."""

    kind: Literal["stages"] = "stages"
    layers: tuple[Count, ...]
    """Layers of each stage, as even as possible."""


PLANS = (SignaturePlan, StagePlan)
