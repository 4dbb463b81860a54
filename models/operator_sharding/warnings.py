"""Warnings that a plan's step time or memory may not hold on real devices."""

from collections.abc import Iterator

from planner.models.base.evaluation import PlanWarning
from planner.models.base.quantities import DURATION, SIZE
from planner.models.base.readable import counted, readable
from planner.models.operator_sharding.layouts import P
from planner.models.operator_sharding.step import Sharding
from planner.models.operator_sharding.view import View

WARNINGS = {
    "memory-traffic-free": (
        "A named model is planned without a memory bandwidth, so only FLOP take time.",
        "`device: {compute: 400 TFLOP/s}`",
        "Set `topology.device.memory_bandwidth`.",
    ),
    "overlap-exceeds-compute": (
        "`training.hidden` overlaps more communication than there is compute.",
        "`hidden: 1` with 1.3 s of collectives and 0.9 s of compute",
        "Lower `training.hidden`.",
    ),
    "result-left-partial": (
        "A result remains a partial sum; its reduction is not in the step time.",
        "the output of a row-parallel `matmul`",
        "Pin the result.",
    ),
    "megatron-out-of-memory": (
        "The plan has Megatron-LM's layout, but exceeds the memory limit in Megatron-LM.",
        "`--method megatron` without `policy.frameworks`",
        "Solve with `policy.frameworks: [megatron_sequence]`.",
    ),
}


def uncounted_time(sharding: Sharding, compute: float, hidden: float) -> Iterator[PlanWarning]:
    """Yield a warning for each cost that the step time leaves out.

    Parameters
    ----------
    sharding
        The plan.
    compute
        Seconds of all operators.
    hidden
        Seconds of communication that `training.hidden` takes off the step.

    """
    view = sharding.view

    # The generated models have many operators without FLOP, such as norms and additions.
    if view.is_named and view.device.memory_bandwidth is None:
        untimed = sum(node.form.flop == 0 for node in view.nodes)
        yield PlanWarning(
            code="memory-traffic-free",
            field="topology.device.memory_bandwidth",
            message=f"Memory traffic is not counted, so {counted(untimed, 'operator')} without "
            "FLOP take 0 s. Set `topology.device.memory_bandwidth`.",
        )

    if hidden > compute:
        yield PlanWarning(
            code="overlap-exceeds-compute",
            field="training.hidden",
            message=f"{readable(hidden, DURATION)} of communication are assumed to overlap "
            f"with only {readable(compute, DURATION)} of compute. Lower `training.hidden`.",
        )

    # In inference, a tensor that no operator reads is a result. Only a pin makes it be reduced.
    if view.training:
        return
    for tensor in view.tensors.values():
        if not tensor.readers and tensor not in view.pins and P in sharding.home(tensor):
            yield PlanWarning(
                code="result-left-partial",
                field=f"pin.{tensor.name}",
                message=f"The result `{tensor.name}` remains a partial sum, and reducing it is "
                f"not counted. Set `pin.{tensor.name}`, for example to `B`.",
            )


def megatron_overflow(view: View, needed: float) -> PlanWarning:
    """Return the warning that the `needed` bytes in Megatron-LM exceed the memory limit."""
    if view.has_megatron_memory:
        field = "limits.memory"
        fix = "Add devices, or raise `limits.memory`."
    else:
        field = "policy.frameworks"
        fix = "Solve again with `policy.frameworks: [megatron_sequence]`."
    return PlanWarning(
        code="megatron-out-of-memory",
        field=field,
        message=f"Megatron-LM needs {readable(needed, SIZE)} of {readable(view.capacity, SIZE)} "
        f"for this plan: each data-parallel rank keeps all its weights and gradients. {fix}",
    )
