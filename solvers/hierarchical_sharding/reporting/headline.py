"""The opening of an answer: which state is sharded how widely, compared with FSDP or ZeRO.

`headline` words the decision, chooses the baselines to compare with, and adds remarks, such as that
a simpler standard plan is almost as fast. `figures` gives the short form for tables of many cases.

A plan's shares are its sets of equally sharded layers. A secondary copy (hpZ) is a second, more
local sharding of the parameters for the backward pass. `EXPORTED` maps the frameworks for which the
planner writes configuration files to their display names. An `Aside` is a detail that the short
answer leaves out.
"""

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
# The standard shardings by method name, in the order in which they are recognised or suggested.
_NAMES = {
    "ddp": "DDP",
    "zero1": "ZeRO-1",
    "zero2": "ZeRO-2",
    "zero3": "ZeRO-3 (FSDP)",
    "shard_grad_op": "FSDP without resharding after forward (SHARD_GRAD_OP)",
    "hpz": "ZeRO-3 with a secondary parameter shard (ZeRO++ hpZ)",
    "mics": "hybrid sharding (HSDP, MiCS)",
}
# The standard shardings with which a plan is compared if no framework is recommended.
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
    # A framework is recommended only if the plan was chosen with the frameworks' buffers counted.
    frameworks = _frameworks(instance, plan) if view.counts_framework_memory else []

    # The plan is compared with each standard sharding other than its own.
    baselines = [
        Baseline(name=words, method=method, plan=partial(fitting_plan, instance, method))
        for method, words in _BASELINES.items()
        if shardings != {plan_of(view, method).sharding}
    ]

    decision = _decision(view, shardings)
    remark = ""
    reason = ""  # Shown if there is no baseline to compare with.
    details = {
        "secondary": _secondary_copy(shardings),
        "settings": _settings(instance, plan),
        "memory": _memory(view, outcome),
    }
    if frameworks:
        decision += f", in {EXPORTED[frameworks[0]]}"

        # One baseline then suffices: tuned FSDP, or else plain ZeRO-3. `exposes_fsdp` means that
        # the instance lets compute hide none of the per-layer collectives. If that is assumed for
        # another framework (DeepSpeed), it would be unfair to FSDP, which is then left out.
        baselines = [baseline for baseline in baselines if baseline.method == "zero3"]
        if "fsdp2" in view.frameworks or not view.exposes_fsdp:
            baselines = _tuned_fsdp(instance, plan) or baselines
            if not baselines:
                reason = "no plain FSDP or HSDP is faster"
        remark = _simpler_remark(instance, shardings, outcome.value)
        details["frameworks"] = _unrestricted_gain(view, _time_without_margin(instance, plan))
    elif has_no_framework(view, shares):
        decision += ", in custom code"
        remark = _runnable_remark(view)

    gain = "{difference} than {baseline}"
    if not view.minimises_step_time:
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
        exports=[framework.replace("_", "-") for framework in frameworks] or None,
    )


def _bound_note(view: View) -> str:
    """Return for which plans the bound holds; it never covers other kinds of parallelism."""
    if len(view.frameworks) > 1 or "any" in view.frameworks:
        return "without TP or PP"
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
    view = instance.view
    terms = memory_terms(evaluate(instance, plan))
    planned = sum(terms.values())
    overhead = overheads(view, shares_of(view, plan), terms)  # Of the frameworks that run the plan.
    return [name for name in EXPORTED if name in overhead and fits(view, planned, overhead[name])]


def _tuned_fsdp(instance: HierarchicalSharding, plan: ShardingPlan) -> list[Baseline]:
    """Return plain FSDP or HSDP at its best group and micro-batch size, as the only baseline.

    That is what users run without a planner. The list is empty if no such plan fits, or if it is
    the given plan.
    """
    view = instance.view
    # Plain FSDP shards all layers alike, has no secondary copy, and reshards after each forward.
    plain_view = replace(view, mixed=False, secondary=False, keeps=(False,))
    best = framework_optimum(plain_view, "fsdp2")  # A text says why there is no plan.
    if isinstance(best, str) or best.plan == plan:
        return []

    name = "the best plain FSDP or HSDP"
    if "fsdp2" not in view.frameworks:
        # The baseline is evaluated with FSDP2's costs, not those of the instance's frameworks.
        name += " in FSDP2"
        policy = instance.policy.model_copy(update={"frameworks": ("fsdp2",)})
        instance = instance.model_copy(update={"policy": policy})
    return [Baseline(name=name, short="plain FSDP", plan=lambda: best.plan, instance=instance)]


def _secondary_copy(shardings: set[Sharding]) -> str:
    """Return what the table's row `secondary` means, if the plan has such a copy."""
    if all(sharding.secondary == sharding.parameters for sharding in shardings):
        return ""
    return "a second copy of the parameters in fewer shards, for the backward pass (hpZ)"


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
    """Return the peak memory; empty for the communication objective, whose table shows it."""
    if not view.minimises_step_time:
        return ""
    return f"{readable(outcome.metrics['memory'], MEMORY)} at the peak"


def _runnable_remark(view: View) -> str:
    """Return a sentence on the fastest plan that any exported framework runs."""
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
        is_as_fast = abs((evaluation.objective.value or 0) - time) <= NEGLIGIBLE * time
        if evaluation.violations or not is_as_fast:
            continue

        # If the plan is itself a form of hpZ or HSDP, the standard one is not simpler. HSDP shards
        # all states alike. No state has fewer shards than the secondary copy, or more than the
        # optimizer state, so it is enough to compare these two.
        uses_hpz = any(sharding.secondary != sharding.parameters for sharding in chosen)
        is_hsdp = all(sharding.secondary == sharding.optimizer for sharding in chosen)
        if method == "hpz" and uses_hpz:
            claim = f"Standard hpZ, {math.prod(standard.sharding.secondary):,}-way, is"
        elif method == "mics" and is_hsdp:
            claim = f"Standard HSDP, {math.prod(standard.sharding.parameters):,}-way, is"
        else:
            claim = f"{words} is simpler and"
        return f"{claim} within {100 * NEGLIGIBLE:g} %: `--method {method}`."
    return ""


def _time_without_margin(instance: HierarchicalSharding, plan: ShardingPlan) -> float:
    """Return a plan's time in a form that can be compared with those of unrestricted plans.

    The policy may add a margin to the time of plans that only Megatron-FSDP runs. Plans without a
    limit on frameworks do not pay that margin, so it is removed here.
    """
    policy = instance.policy.model_copy(update={"megatron_fsdp_margin": 0.0})
    return evaluate(instance.model_copy(update={"policy": policy}), plan).objective.value or 0.0


def _unrestricted_gain(view: View, time: float) -> str:
    """Return a sentence on whether a plan that needs custom code would beat `time` seconds."""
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
    view = instance.view
    label = _short_label(view, {share.sharding for share in shares_of(view, plan)})
    if not view.minimises_step_time:
        return Figures(plan=label, figures=[outcome.objective, "memory"], second="memory")

    devices = outcome.metrics["devices"]
    return throughput(label, outcome, _tokens(instance, outcome), devices, "memory")


def _short_label(view: View, shardings: set[Sharding]) -> str:
    """Return a plan in a few words, such as `ZeRO-2` or `params/grads/opt 8/8/64-way`."""
    if len(shardings) > 1:
        return f"{len(shardings)} shardings"
    if name := _standard_name(view, shardings):
        return _BASELINES.get(name, name).removeprefix("plain ")

    (sharding,) = shardings
    states = (sharding.parameters, sharding.gradients, sharding.optimizer)
    label = "params/grads/opt {}/{}/{}-way".format(*map(math.prod, states))
    if sharding.secondary != sharding.parameters:
        label += f", hpZ over {math.prod(sharding.secondary)}"
    return label


def _tokens(instance: HierarchicalSharding, outcome: Outcome) -> float | None:
    """Return the tokens per second, if whole steps are timed and the sequence length is given."""
    sequence = given_at(instance._written or {}, "job.sequence")
    samples = (
        outcome.metrics.get("samples_per_second") if instance.view.minimises_step_time else None
    )
    if not samples or not sequence:
        return None

    # The length is as the user wrote it, which may be a text.
    tokens_per_sample = TypeAdapter(Count).validate_python(sequence)
    tokens: float = samples * tokens_per_sample
    return tokens
