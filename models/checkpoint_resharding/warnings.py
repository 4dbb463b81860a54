"""What a placement costs beyond its bytes, and what its time leaves out."""

import math
from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import PlanWarning
from planner.models.base.quantities import SIZE
from planner.models.base.readable import readable
from planner.models.checkpoint_resharding.fields import ParallelLayout
from planner.models.checkpoint_resharding.instance import CheckpointResharding

WARNINGS = {
    "tensor-group-split": (
        "Tensor-parallel groups span more nodes than their size requires, which slows training.",
        "8 ranks on two nodes of 8 GPUs",
        "Solve with `--method in_place`, with `devices.new` listed node by node.",
    ),
    "tensor-group-scattered": (
        "Tensor-parallel groups are not on consecutive devices, and the node size is unknown.",
        "a group on devices 0 and 9",
        "Set `devices.per_node`.",
    ),
    "transfer-rate-missing": (
        "The resharding time ignores a port whose bandwidth is not given.",
        "transfers between nodes without `rates.node_bandwidth`",
        "Set the bandwidth that the message names.",
    ),
}


def split_groups(instance: CheckpointResharding, device: IntArray) -> Iterator[PlanWarning]:
    """Yield a warning if shards on `device[shard]` tear tensor-parallel groups apart."""
    layout = instance.layout.new
    if not isinstance(layout, ParallelLayout) or layout.tensor == 1:
        return
    view = instance.view
    groups = view.slots // layout.tensor
    per_node = instance.devices.per_node
    if per_node is None:
        position = np.zeros(len(view.names), dtype=np.int64)
        position[view.new] = np.arange(len(view.new))
        scattered = _count_split(position[device], layout.tensor, per_node=layout.tensor)
        if scattered:
            yield PlanWarning(
                code="tensor-group-scattered",
                field="devices.per_node",
                message=f"{scattered} of {groups} tensor-parallel groups differ from those of the "
                "usual rank order and may span nodes. Set `devices.per_node` to have this checked.",
            )
        return
    split = _count_split(device, layout.tensor, per_node)
    if not split:
        return
    if _count_split(view.new[: view.slots], layout.tensor, per_node):
        field = "devices.new"
        fix = "List `devices.new` group by group, each in a node, and use `--method in_place`."
    else:
        overlaps = instance.overlaps
        kept = int(overlaps.amount[overlaps.slot == overlaps.place].sum())
        moved = readable((view.total - kept) * view.weight, SIZE)
        field = "layout.new.tensor"
        fix = f"`--method in_place` keeps the groups of `{field}` together and moves {moved}."
    yield PlanWarning(
        code="tensor-group-split",
        field=field,
        message=f"{split} of {groups} tensor-parallel groups span more nodes than their size "
        f"requires, which slows their collectives in every training step. {fix}",
    )


def _count_split(device: IntArray, tensor: int, per_node: int) -> int:
    """Return how many runs of `tensor` consecutive shards lie on more nodes than they must."""
    nodes = np.sort((device // per_node).reshape(-1, tensor), axis=1)
    spanned = 1 + np.count_nonzero(np.diff(nodes, axis=1), axis=1)
    return int((spanned > math.ceil(tensor / per_node)).sum())


def missing_rates(
    instance: CheckpointResharding, moved: int, between_nodes: int
) -> Iterator[PlanWarning]:
    """Yield a warning if the time rests on one rate of two; both amounts count parameters."""
    rates = instance.rates
    weight = instance.view.weight
    if moved and rates.node_bandwidth and not rates.device_bandwidth:
        yield PlanWarning(
            code="transfer-rate-missing",
            field="rates.device_bandwidth",
            message=f"Devices exchange {readable(moved * weight, SIZE)}, but the time counts only "
            "the NICs of their nodes. Set `rates.device_bandwidth`.",
        )
    shares_nics = (instance.devices.per_node or 1) > 1
    if between_nodes and shares_nics and rates.device_bandwidth and not rates.node_bandwidth:
        yield PlanWarning(
            code="transfer-rate-missing",
            field="rates.node_bandwidth",
            message=f"{readable(between_nodes * weight, SIZE)} cross between nodes, and the time "
            "assumes that their NICs are no bottleneck. Set `rates.node_bandwidth`.",
        )
