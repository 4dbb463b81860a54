"""The headline of a training plan: the summary that a user reads first.

`headline` states the decision (GPUs and parallelism degrees), adds details on the network, and
names the baselines to compare with. `figures` gives the throughput. Both get an `Outcome`, which
holds the plan's step time as `value`, its bound and its metrics.

A remark or a detail is an empty string if it has nothing to say.
"""

from dataclasses import replace
from functools import partial

from planner.models.base.readable import counted
from planner.models.constraints.fields import constraints_of
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.plan import AnyPlan, GraphPlan, GridPlan
from planner.models.heterogeneous_training.search_space.placements import QUOTA_SCOPE, SCOPE
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.solvers.headline import Figures, Headline, Outcome, throughput
from planner.solvers.heterogeneous_training.reporting.comparisons import (
    baselines_for,
    tcp_rate_warnings,
    with_faster_baseline,
)
from planner.solvers.heterogeneous_training.reporting.decision import (
    decision_sentence,
    degree_terms,
    degree_text,
    trainer_settings,
)
from planner.solvers.heterogeneous_training.reporting.remarks import (
    flash_attention_remark,
    measurement_remark,
    no_baseline_remark,
    shared_tensor_detail,
    slow_link_detail,
    slow_pool_remark,
    socket_detail,
    spreading_detail,
    weak_bound_remark,
)


def headline(instance: HeterogeneousTraining, plan: AnyPlan, outcome: Outcome) -> Headline:
    """Return the headline of a plan of any kind.

    A `GridPlan` places single devices that are scattered over regions, and a `GraphPlan` divides a
    graph of layers into stages. Only a `PipelinePlan`, which runs on GPU clusters, gets details.
    """
    if isinstance(plan, GridPlan):
        # `plan.regions[stage][replica]` names the region of each device.
        regions = counted(len({name for stage in plan.regions for name in stage}), "region")
        degrees = f"PP {len(plan.regions)} and DP {len(plan.regions[0])}"
        return Headline(decision=f"Train with {degrees} across {regions}", plan_note="predicted")

    if isinstance(plan, GraphPlan):
        tensor = degree_text([stage.tensor for stage in plan.stages])
        data = degree_text([stage.data for stage in plan.stages])
        degrees = f"TP {tensor}, PP {len(plan.stages)} and DP {data}"
        return Headline(decision=f"Train with {degrees}", plan_note="predicted")

    iteration = Iteration(instance.view, plan, simulate=False)
    details = {
        "nodes": spreading_detail(iteration),
        "link load": slow_link_detail(iteration, outcome.value),
        "network": socket_detail(instance, iteration),
    }

    # `is_too_large` says that there are no baselines because of the size of the job.
    baselines, is_too_large = baselines_for(instance, plan, outcome)
    remarks = [
        weak_bound_remark(plan, outcome),
        measurement_remark(outcome),
        slow_pool_remark(instance),
        flash_attention_remark(instance, outcome),
    ]
    if not (baselines or is_too_large):
        remarks.append(no_baseline_remark(instance, plan))

    # Under `constraints`, only facts are shown. None of these sentences advises another plan.
    facts: tuple[str, ...] = ()
    if constraints_of(instance):
        details["TP"] = shared_tensor_detail(instance, plan)
        details["remarks"] = " ".join(filter(None, remarks))
        facts = tuple(details)

    # The notes say where the step time comes from, and for which plans the bound holds.
    is_measured = outcome.metrics.get("time_source") == "measured"
    bounds_only_contiguous_placements = outcome.bound_scope in (SCOPE, QUOTA_SCOPE)
    has_fixed_degrees = instance.search.is_pinned
    draft = Headline(
        decision=decision_sentence(instance, plan),
        baselines=baselines,
        is_too_large=is_too_large,
        failures={"memory-over-limit": "does not fit in memory"},
        remark=" ".join(filter(None, remarks)),
        plan_note="measured" if is_measured else "",
        scope_note="for stages on consecutive GPUs" if bounds_only_contiguous_placements else "",
        bound_note="at these degrees" if has_fixed_degrees else "",
        details=[(label, text) for label, text in details.items() if text],
        facts=facts,
        exports=[instance.launch_format],
        warnings=partial(tcp_rate_warnings, instance, iteration, outcome.value, baselines),
    )
    if outcome.is_stopped:
        return replace(draft, refined=partial(with_faster_baseline, instance, outcome.value, draft))
    return draft


def figures(instance: HeterogeneousTraining, plan: AnyPlan, outcome: Outcome) -> Figures | None:
    """Return the throughput of a pipeline plan, in all and per GPU."""
    if not isinstance(plan, PipelinePlan):
        return None

    # A job that Hugging Face's Trainer runs is described by its settings, any other by its degrees.
    degrees = ", ".join(degree_terms(plan)).removeprefix("TP 1, ").removeprefix("PP 1, ")
    short_decision = trainer_settings(instance.view.training, plan) or degrees
    tokens = outcome.metrics.get("tokens_per_second")
    return throughput(short_decision, outcome, tokens, outcome.metrics["gpus"], "peak_memory")
