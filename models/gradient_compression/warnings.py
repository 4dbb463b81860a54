"""Why a training step may gain less from a plan than its objective suggests."""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import PlanWarning
from planner.models.base.quantities import DURATION
from planner.models.base.readable import counted, readable
from planner.models.gradient_compression.instance import GradientCompression, ends, of

WARNINGS = {
    "encode-time-zero": (
        "The finish time assumes that compression takes no time.",
        "`rank4` without `encode_time`",
        "Measure `encode_time`.",
    ),
    "ready-time-zero": (
        "The finish time assumes that several gradients are ready at time 0.",
        "no `ready` column",
        "Measure `ready`.",
    ),
    "layer-latency-zero": (
        "The finish time assumes that collectives have no latency.",
        "`link: {bandwidth: 10 Gbit/s}`",
        "Set `link.latency`.",
    ),
    "smaller-but-slower": (
        "The plan sends fewer bytes than `uniform` but finishes later.",
        "a slow encoder on a fast link",
        "Set `objective: finish_time`.",
    ),
}


def warnings(instance: GradientCompression, chosen: IntArray) -> Iterator[PlanWarning]:
    """Yield the warnings of a plan, given as the column of each layer's choice."""
    view = instance.view
    if instance.link is None:
        return
    if instance.objective == "size":
        yield from _slower_than_uniform(instance, chosen)
        return
    is_untimed = (of(view.error, chosen) > 0) & (of(view.encode_time, chosen) == 0)
    if untimed := int(is_untimed.sum()):
        yield PlanWarning(
            code="encode-time-zero",
            field="choices",
            message=f"Compression is assumed to take no time for {counted(untimed, 'layer')}, "
            f"such as "
            f"`{view.layers[is_untimed.argmax()]}`. Give `encode_time` in `choices`.",
        )
    # The clock may start with the first gradient, so one layer at time 0 is expected.
    if (early := np.count_nonzero(view.ready == 0)) > 1:
        yield PlanWarning(
            code="ready-time-zero",
            field="choices",
            message=f"{early:,} gradients are assumed to be ready at time 0, as if the "
            f"backward pass "
            "had produced them already. Give `ready` in `choices`.",
        )
    if not instance.link.latency:
        yield PlanWarning(
            code="layer-latency-zero",
            field="link.latency",
            message=f"The latency of {counted(len(chosen), 'collective')} per step is counted as "
            "zero. Set `link.latency` to the time of the smallest message in nccl-tests.",
        )


def _slower_than_uniform(instance: GradientCompression, chosen: IntArray) -> Iterator[PlanWarning]:
    if instance.uniform is None:
        return
    view = instance.view
    uniform = view.uniform(instance.uniform)
    planned = ends(view.ready, of(view.time, chosen)).max()
    today = ends(view.ready, of(view.time, uniform)).max()
    if view.value(chosen) < view.value(uniform) and planned > today * (1 + 1e-3):
        yield PlanWarning(
            code="smaller-but-slower",
            field="objective",
            message=f"The plan sends less than `{instance.uniform}` but finishes later, after "
            f"{readable(planned, DURATION)} instead of {readable(today, DURATION)}. "
            "Set `objective: finish_time`.",
        )
