"""The decision of a sharding: which state is sharded how widely, against FSDP or ZeRO."""

import math
from dataclasses import replace
from functools import partial

from pydantic import TypeAdapter

from planner.models.base.quantities import DURATION, MEMORY
from planner.models.base.readable import Aside, readable
from planner.models.base.record import Count
from planner.models.descriptions.expansion import given_at
from planner.models.hierarchical_sharding.costs.uniform import uniform_plan_count
from planner.models.hierarchical_sharding.evaluate import evaluate, memory_terms, shares_of
from planner.models.hierarchical_sharding.frameworks.overhead import has_no_framework, overheads
from planner.models.hierarchical_sharding.frameworks.peak_memory import fits
from planner.models.hierarchical_sharding.input.training import EXPORTED
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.plan import Sharding, ShardingPlan
from planner.models.hierarchical_sharding.reporting.levels import device_count, group_words
from planner.models.hierarchical_sharding.view import TIE, View
from planner.solvers.headline import Baseline, Figures, Headline, Outcome, joined, throughput
from planner.solvers.hierarchical_sharding.baselines.fixed import fitting_plan, plan_of, sharding_of
from planner.solvers.hierarchical_sharding.common.uniform_optimum import find_optimum
from planner.solvers.hierarchical_sharding.reporting.verdict import framework_optimum

NEGLIGIBLE = 0.01
"""Relative time difference within which a standard plan is suggested."""
MAX_COMPARED = 5_000_000
"""Up to this many plans, finding the unrestricted optimum takes under a second."""
_NAMES = {
    "ddp": "DDP",
    "zero1": "ZeRO-1",
    "zero2": "ZeRO-2",
    "zero3": "ZeRO-3 (FSDP)",
    "shard_grad_op": "FSDP without resharding after forward (SHARD_GRAD_OP)",
    "hpz": "ZeRO-3 with a secondary parameter shard (ZeRO++ hpZ)",
    "mics": "hybrid sharding (HSDP, MiCS)",
}
_BASELINES = {
    "ddp": "DDP",
    "zero1": "ZeRO-1",
    "zero2": "ZeRO-2",
    "zero3": "plain ZeRO-3",
    "mics": "HSDP",
}


def headline(instance: HierarchicalSharding, plan: ShardingPlan, outcome: Outcome) -> Headline:
    """Return the sharding, with its baselines, its settings and its memory."""
    view = instance.view
    shares = shares_of(view, plan)
    shardings = {share.sharding for share in shares}
    frameworks = _frameworks(instance, plan) if view.counts_frameworks else []
    baselines = [
        Baseline(name=words, method=method, plan=partial(fitting_plan, instance, method))
        for method, words in _BASELINES.items()
        if shardings != {plan_of(view, method).sharding}
    ]

    decision = _decision(view, shardings)
    remark = reason = ""
    details = {"settings": _settings(instance, plan), "memory": _memory(view, outcome)}
    if frameworks:
        decision += f", in {EXPORTED[frameworks[0]]}"
        zero3 = [baseline for baseline in baselines if baseline.method == "zero3"]
        baselines = zero3
        # A step that is priced without overlap, as DeepSpeed's, would be unfair to FSDP2.
        if "fsdp2" in view.frameworks or not view.exposes_fsdp:
            baselines = _tuned_fsdp(instance, plan) or zero3
            reason = "" if baselines else "no plain FSDP or HSDP is faster"
        remark = _simpler_remark(instance, shardings, outcome.value)
        details["frameworks"] = _unrestricted_gain(view, _time_without_margin(instance, plan))
    elif has_no_framework(view, shares):
        decision += ", in custom code"
        remark = _runnable_remark(view)

    gain = "{difference} than {baseline}"
    if not view.is_step:
        gain = "communication is {difference} than with {baseline}"
    return Headline(
        decision=decision,
        reason=reason,
        baselines=baselines,
        gain=gain,
        failures={"memory-over-limit": "does not fit in memory"},
        remark=remark,
        bound_note=_bound_note(view),
        details=[(label, text) for label, text in details.items() if text],
        exports=[each.replace("_", "-") for each in frameworks] or None,
    )


def _bound_note(view: View) -> str:
    """Return for which plans the bound holds; it never covers other kinds of parallelism."""
    if len(view.frameworks) > 1 or "any" in view.frameworks:
        return "for data parallelism"
    (framework,) = view.frameworks
    return f"for sharding in {EXPORTED.get(framework, framework)}"


def _decision(view: View, shardings: set[Sharding]) -> str:
    """Return the sharding's standard name, or else how widely each state is sharded."""
    devices = device_count(view.machine, view.machine.devices)
    if len(shardings) > 1:
        return f"Mix {len(shardings)} shardings across the layers on {devices}"
    if name := _standard_name(view, shardings):
        return f"Use {_NAMES[name]} on {devices}"

    (sharding,) = shardings
    states = {
        "parameters": sharding.parameters,
        "gradients": sharding.gradients,
        "optimizer states": sharding.optimizer,
    }
    by_group: dict[str, list[str]] = {}
    for state, degrees in states.items():
        if math.prod(degrees) > 1:
            by_group.setdefault(group_words(view.machine, degrees), []).append(state)
    if not by_group:
        return f"Replicate all state on {devices}"

    decision = "Shard " + ", ".join(f"{joined(names)} {group}" for group, names in by_group.items())
    return decision if sharding.secondary == sharding.parameters else f"{decision}, with hpZ"


def _frameworks(instance: HierarchicalSharding, plan: ShardingPlan) -> list[str]:
    """Return the frameworks with an export that run the plan within the memory, preferred first."""
    view, terms = instance.view, memory_terms(evaluate(instance, plan))
    extra = overheads(view, shares_of(view, plan), terms)
    return [
        name for name in EXPORTED if name in extra and fits(view, sum(terms.values()), extra[name])
    ]


def _tuned_fsdp(instance: HierarchicalSharding, plan: ShardingPlan) -> list[Baseline]:
    """Return what is run without a planner: ZeRO-3 or HSDP, at its best group and batch size."""
    view = instance.view
    best = framework_optimum(replace(view, mixed=False, secondary=False, keeps=(False,)), "fsdp2")
    if isinstance(best, str) or best.plan == plan:
        return []

    name = "the best plain FSDP or HSDP"
    if "fsdp2" not in view.frameworks:
        # It has the buffers and the time of FSDP2, not those of the instance's frameworks.
        name += " in FSDP2"
        policy = instance.policy.model_copy(update={"frameworks": ("fsdp2",)})
        instance = instance.model_copy(update={"policy": policy})
    return [Baseline(name=name, short="plain FSDP", plan=lambda: best.plan, instance=instance)]


def _settings(instance: HierarchicalSharding, plan: ShardingPlan) -> str:
    """Return the micro-batch size and recomputation, where the planner chose them."""
    schedule = instance.view.schedules[plan.schedule]
    if (batch := instance.training.batch) is None:
        return f"the schedule `{schedule.name}`" if len(instance.view.schedules) > 1 else ""

    chosen = batch.recomputation_of(plan.schedule)
    recomputation = chosen.name if chosen.activations < 1 else "no"
    size = batch.sequences // schedule.microbatches
    return f"micro-batch size {size}, {recomputation} recomputation"


def _memory(view: View, outcome: Outcome) -> str:
    """Return the peak memory, unless the table of the comparison has it."""
    if not view.is_step:
        return ""
    return f"{readable(outcome.metrics['memory'], MEMORY)} at the peak"


def _runnable_remark(view: View) -> str:
    """Return the best that a framework reaches, for a plan that none of them runs."""
    optima = {words: framework_optimum(view, name) for name, words in EXPORTED.items()}
    times = {words: best.time for words, best in optima.items() if not isinstance(best, str)}
    if not times:
        return "No supported framework runs a uniform plan that fits."
    name = min(times, key=times.__getitem__)
    time = readable(times[name], DURATION)
    return f"The best plan that a supported framework runs takes {time} per step ({name})."


def _simpler_remark(instance: HierarchicalSharding, chosen: set[Sharding], time: float) -> str:
    """Return a sentence on the first standard plan that is almost as fast, if there is one."""
    if _standard_name(instance.view, chosen):
        return ""

    for method, words in _NAMES.items():
        standard = fitting_plan(instance, method)
        evaluation = evaluate(instance, standard)
        if (
            not evaluation.violations
            and abs((evaluation.objective.value or 0) - time) <= NEGLIGIBLE * time
        ):
            claim = f"{words} is simpler and"
            if method == "hpz" and any(x.secondary != x.parameters for x in chosen):
                claim = f"Standard hpZ, {math.prod(standard.sharding.secondary):,}-way, is"
            elif method == "mics" and all(x.secondary == x.optimizer for x in chosen):
                claim = f"Standard HSDP, {math.prod(standard.sharding.parameters):,}-way, is"
            return f"{claim} within {100 * NEGLIGIBLE:g} %: `--method {method}`."
    return ""


def _time_without_margin(instance: HierarchicalSharding, plan: ShardingPlan) -> float:
    """Return a plan's time without Megatron-FSDP's margin, which unrestricted plans do not pay."""
    policy = instance.policy.model_copy(update={"megatron_fsdp_margin": 0.0})
    return evaluate(instance.model_copy(update={"policy": policy}), plan).objective.value or 0.0


def _unrestricted_gain(view: View, time: float) -> str:
    """Return what the optimum gains without the restriction to frameworks."""
    unrestricted = replace(view, frameworks=("any",))
    if view.mixed or uniform_plan_count(unrestricted) > MAX_COMPARED:
        return Aside("`policy.frameworks: [any]` also tries shardings that need custom code.")

    optimum = find_optimum(unrestricted)
    if optimum is None or optimum.best is None or optimum.time >= time * (1 - TIE):
        return Aside("No sharding is faster, even with custom code.")
    if optimum.time >= time * (1 - NEGLIGIBLE):
        return Aside(f"No sharding is over {100 * NEGLIGIBLE:g} % faster, even with custom code.")
    best = readable(optimum.time, DURATION)
    return f"With no limit on frameworks (`policy.frameworks: [any]`), a step takes {best}."


def _standard_name(view: View, shardings: set[Sharding]) -> str | None:
    """Return the baseline that has the plan's only sharding, ignoring bit widths."""
    bits = next(iter(shardings)).bits
    for name in _NAMES:
        standard = sharding_of(name, view.layers[0].fanout).model_copy(update={"bits": bits})
        if shardings == {standard}:
            return name
    return None


def figures(instance: HierarchicalSharding, plan: ShardingPlan, outcome: Outcome) -> Figures:
    """Return the throughput, and the sharding's name or its degrees."""
    view, metrics = instance.view, outcome.metrics
    first, *others = {share.sharding for share in shares_of(view, plan)}
    ways = (math.prod(x) for x in (first.parameters, first.gradients, first.optimizer))
    short = "params/grads/opt {}/{}/{}-way".format(*ways)
    if first.secondary != first.parameters:
        short += f", hpZ over {math.prod(first.secondary)}"
    if name := _standard_name(view, {first}):
        short = _BASELINES.get(name, name).removeprefix("plain ")
    short = f"{len(others) + 1} shardings" if others else short
    if not view.is_step:
        return Figures(plan=short, figures=[outcome.objective, "memory"], second="memory")
    return throughput(short, outcome, _tokens(instance, outcome), metrics["devices"], "memory")


def _tokens(instance: HierarchicalSharding, outcome: Outcome) -> float | None:
    """Return the tokens per second, if whole steps are timed and the sequence length is given."""
    sequence = given_at(instance._written or {}, "job.sequence")
    samples = outcome.metrics.get("samples_per_second") if instance.view.is_step else None
    return samples * TypeAdapter(Count).validate_python(sequence) if samples and sequence else None
