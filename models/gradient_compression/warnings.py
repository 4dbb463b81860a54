"""Warnings that a training step may gain less from a plan than its objective suggests.

The objective is either the bytes sent, or the time at which the last gradient has been sent. A plan
is given as `chosen`, the column of each layer's choice in the tables of the instance's view, and
`of` reads these entries from a table.
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import PlanWarning
from planner.models.base.quantities import DURATION
from planner.models.base.readable import counted, readable
from planner.models.gradient_compression.instance import GradientCompression, finish_bounds, of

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

NOTABLE_SLOWDOWN = 1e-3
"""Share by which a plan must finish later than `uniform` for a warning."""


def warnings(instance: GradientCompression, chosen: IntArray) -> Iterator[PlanWarning]:
    """Yield the warnings of a plan. All concern times, so there are none without a link."""
    view = instance.view
    if instance.link is None:
        return
    if instance.objective == "size":
        yield from _slower_than_uniform(instance, chosen)
        return

    # A choice with an error does compress, which cannot be free.
    is_untimed = (of(view.error, chosen) > 0) & (of(view.encode_time, chosen) == 0)
    if untimed := int(is_untimed.sum()):
        yield PlanWarning(
            code="encode-time-zero",
            field="choices",
            message=f"Compression is assumed to take no time for {counted(untimed, 'layer')}, "
            f"such as `{view.layers[is_untimed.argmax()]}`. Give `encode_time` in `choices`.",
        )

    # The clock may start with the first gradient, so one layer at time 0 is expected.
    ready_at_zero = np.count_nonzero(view.ready == 0)
    if ready_at_zero > 1:
        yield PlanWarning(
            code="ready-time-zero",
            field="choices",
            message=f"{ready_at_zero:,} gradients are assumed to be ready at time 0, as if the "
            "backward pass had produced them already. Give `ready` in `choices`.",
        )

    if not instance.link.latency:
        yield PlanWarning(
            code="layer-latency-zero",
            field="link.latency",
            message=f"The latency of {counted(len(chosen), 'collective')} per step is counted as "
            "zero. Set `link.latency` to the time of the smallest message in nccl-tests.",
        )


def _slower_than_uniform(instance: GradientCompression, chosen: IntArray) -> Iterator[PlanWarning]:
    """Warn if a plan that minimises the size finishes later than the uniform baseline."""
    if instance.uniform is None:
        return

    view = instance.view
    uniform = view.uniform(instance.uniform)
    finish = finish_bounds(view.ready, of(view.time, chosen)).max()
    uniform_finish = finish_bounds(view.ready, of(view.time, uniform)).max()
    is_smaller = view.value(chosen) < view.value(uniform)
    if is_smaller and finish > uniform_finish * (1 + NOTABLE_SLOWDOWN):
        yield PlanWarning(
            code="smaller-but-slower",
            field="objective",
            message=f"The plan sends less than `{instance.uniform}` but finishes later, after "
            f"{readable(finish, DURATION)} instead of {readable(uniform_finish, DURATION)}. "
            "Set `objective: finish_time`.",
        )
