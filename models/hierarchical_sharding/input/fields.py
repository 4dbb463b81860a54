"""Input schema of hierarchical sharding: topology, model, training step, policy and limits."""

from typing import Literal

from planner.models.base.instance import Instance
from planner.models.constraints.fields import Constraint
from planner.models.hierarchical_sharding.input.model import Model
from planner.models.hierarchical_sharding.input.training import Limits, Policy, Precision, Training
from planner.models.topologies.hierarchy import Machine


class Fields(Instance):
    """The fields of an instance, which its view and its checks read."""

    problem: Literal["hierarchical_sharding"]
    schema_version: Literal[1, 2]
    topology: Machine
    """The levels of the cluster and their bandwidths."""
    model: Model
    """The model to train."""
    training: Training = Training()
    """The optimizer step; by default one micro-batch with no compute time."""
    precision: Precision = Precision()
    """Bits per value of each collective; 16 by default."""
    policy: Policy = Policy()
    """Restrictions on the plans to choose from."""
    limits: Limits = Limits()
    """Limits on device memory and process groups."""
    objective: Literal["communication_time", "step_time"] = "communication_time"
    """The time to minimise; ties are broken by device memory."""
    constraints: tuple[Constraint, ...] = ()
    """Your own limits on sums of the plan's [quantities](#quantities)."""
