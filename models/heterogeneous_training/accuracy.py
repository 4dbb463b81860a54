"""How far a predicted time can be trusted."""

from planner.models.descriptions.transformer import Transformer
from planner.models.heterogeneous_training.plan import PipelinePlan

KINDS = {"dense": "dense_error", "fsdp": "fsdp_error", "moe": "moe_error"}
"""The field of a calibration with the expected error of each kind of run."""


def kind_of(model: Transformer, plan: PipelinePlan) -> str:
    """Return which of the `KINDS` a plan is."""
    if model.moe_layers:
        return "moe"
    return "fsdp" if plan.effective_sharding in ("gradients", "parameters") else "dense"
