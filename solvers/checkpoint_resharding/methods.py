"""The methods of checkpoint re-sharding, in the order in which `auto` asks whether they fit."""

from planner.models.checkpoint_resharding.instance import CheckpointResharding
from planner.solvers.checkpoint_resharding.placement import MOST_LISTED
from planner.solvers.contract import Answer, Method

_ROOM = "planner.solvers.checkpoint_resharding"

RANGE = 4e-7
"""Seconds per range that a shard, a device or a transfer holds."""

_STRIDED = {
    "strided": "`true`: one transfer for the same columns of many rows; `false`: one for each row "
    f"(unless given, up to {MOST_LISTED:,} transfers)."
}

METHODS = (
    Method(
        name="assignment",
        proves="exact",
        summary="Shards to devices with the largest overlap (Hungarian method), prices as proof.",
        entry=f"{_ROOM}.assignment:solve",
        isolated=True,
        opening=f"{_ROOM}.assignment:opening",
        fits=lambda instance: "the assignment of shards to devices is solved exactly",
        options=_STRIDED,
        wins_on="two_to_four",
    ),
    Method(
        name="in_place",
        proves="baseline",
        summary="New shard k on the k-th new device, whatever that device holds.",
        entry=f"{_ROOM}.baselines:in_place",
        options=_STRIDED,
    ),
    Method(
        name="storage",
        proves="baseline",
        summary="Everything through a universal checkpoint: convert it, then load every shard.",
        entry=f"{_ROOM}.baselines:storage",
    ),
)


def recheck_seconds(instance: CheckpointResharding, answer: Answer) -> float:
    """Return about how long it takes to re-check and write a plan: each range is looked at."""
    view = instance.view
    return RANGE * (len(view.wanted) + len(view.held) + len(getattr(answer.plan, "start", ())))
