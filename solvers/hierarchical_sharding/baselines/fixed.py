"""Baselines: the fixed shardings of DDP, ZeRO stages 1 to 3, FSDP, hpZ and MiCS (HSDP)."""

import functools
import math

from planner.models.base.errors import CapabilityError
from planner.models.hierarchical_sharding.evaluate import evaluate
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.plan import Precisions, Sharding, UniformPlan
from planner.models.hierarchical_sharding.view import COLLECTIVES, TIE, View
from planner.solvers.contract import Answer, Run
from planner.solvers.hierarchical_sharding.common.limits import why_no_single_sharding
from planner.solvers.hierarchical_sharding.search.answers import certified_answer


def sharding_of(name: str, fanout: tuple[int, ...]) -> Sharding:
    """Return a named sharding on a machine.

    Sources: ZeRO (arXiv 1910.02054), hpZ (ZeRO++, arXiv 2306.10209), MiCS (arXiv 2205.00119),
    three levels (arXiv 2501.04266: weights over the innermost level, gradients over the node,
    optimizer over all). `SHARD_GRAD_OP` of FSDP keeps the parameters after the forward pass.
    """
    ones, full = (1,) * len(fanout), fanout
    node = (*fanout[:-1], 1)
    pair = (fanout[0], *ones[1:])
    # Of two levels, the inner one is the pair and all of them the node.
    middle = node if len(fanout) > 2 else full
    states = {
        "ddp": (ones, ones, ones, ones),
        "zero1": (ones, ones, ones, full),
        "zero2": (ones, ones, full, full),
        "zero3": (full, full, full, full),
        "shard_grad_op": (full, full, full, full),
        "hpz": (full, node, full, full),
        "mics": (node, node, node, node),
        "frontier_3level": (pair, pair, middle, full),
    }[name]
    keep = name == "shard_grad_op" and max(full) > 1
    p, q, g, o = states
    return Sharding(parameters=p, secondary=q, gradients=g, optimizer=o, keep=keep)


def plan_of(view: View, name: str) -> UniformPlan:
    """Return a named plan, with the first bits allowed and the fewest micro-batches."""
    sharding = sharding_of(name, view.layers[0].fanout)
    bits = Precisions.model_validate({c: view.bits(c)[0] for c in COLLECTIVES})
    schedule = min(range(len(view.schedules)), key=lambda s: view.schedules[s].microbatches)
    return UniformPlan(sharding=sharding.model_copy(update={"bits": bits}), schedule=schedule)


def _within_memory(instance: HierarchicalSharding, plan: UniformPlan) -> UniformPlan:
    """Return the plan with the fastest schedule that fits, if its own does not and another does."""
    schedules = instance.view.schedules
    headroom = evaluate(instance, plan).metrics["memory_headroom"] if len(schedules) > 1 else None
    if not isinstance(headroom, float) or headroom >= 0:
        return plan
    activation_limit = schedules[plan.schedule].activations + headroom
    fitting = sorted(
        (
            schedule.microbatches,
            schedule.microbatches * (schedule.forward + schedule.backward),
            index,
        )
        for index, schedule in enumerate(schedules)
        if schedule.activations <= activation_limit
    )
    candidates = []
    least_compute = math.inf
    for _, compute, index in fitting:
        # More micro-batches never send less, so they can win only with less compute.
        if compute < least_compute * (1 - TIE):
            least_compute = compute
            candidates.append(plan.model_copy(update={"schedule": index}))
    return min(candidates, key=lambda x: evaluate(instance, x).objective.value or 0, default=plan)


def fitting_plan(instance: HierarchicalSharding, name: str) -> UniformPlan:
    """Return a named plan with a schedule that fits in memory, if there is one."""
    return _within_memory(instance, plan_of(instance.view, name))


def _solve(name: str, instance: HierarchicalSharding, run: Run) -> Answer:
    if (reason := why_no_single_sharding(instance)) is not None:
        raise CapabilityError(reason)
    return certified_answer(instance, run, fitting_plan(instance, name))


# The entries of `METHODS`, which says what each of them is.
ddp = functools.partial(_solve, "ddp")
zero1 = functools.partial(_solve, "zero1")
zero2 = functools.partial(_solve, "zero2")
zero3 = functools.partial(_solve, "zero3")
shard_grad_op = functools.partial(_solve, "shard_grad_op")
hpz = functools.partial(_solve, "hpz")
mics = functools.partial(_solve, "mics")
frontier_3level = functools.partial(_solve, "frontier_3level")
