"""Entry points of the methods for pipelines on `clusters`; each selects one of two searches.

`layouts` serves cost model 2, whose layers have additive costs and equal outputs. `profiles` serves
measured layers, for which neither holds, and cost model 1.
"""

from dataclasses import replace

from planner.models.base.artefacts import Plan
from planner.models.base.errors import CapabilityError
from planner.models.heterogeneous_training.evaluate import evaluate
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.plan import PipelinePlan
from planner.models.heterogeneous_training.reporting.hints import hints, idle_words
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.solvers.contract import Answer, Run
from planner.solvers.formulation import Builder, Formulation
from planner.solvers.heterogeneous_training.baselines import profiles as profile_baselines
from planner.solvers.heterogeneous_training.baselines.layouts import (
    ClosedForm,
    Holmes,
    Uniform,
)
from planner.solvers.heterogeneous_training.baselines.profiles import baseline_answer
from planner.solvers.heterogeneous_training.formulation.builder import (
    layout_formulation,
    per_layer_formulation,
)
from planner.solvers.heterogeneous_training.reporting.advice import batch_advice
from planner.solvers.heterogeneous_training.search.layouts import method as layout_method
from planner.solvers.heterogeneous_training.search.layouts.alternatives import (
    choose_plan,
    prefer_measured,
)
from planner.solvers.heterogeneous_training.search.layouts.one_cluster import in_one_cluster
from planner.solvers.heterogeneous_training.search.layouts.search import LayoutSearch
from planner.solvers.heterogeneous_training.search.layouts.shrinking import prefer_fewer_gpus
from planner.solvers.heterogeneous_training.search.profiles import method as profile_method

_SMALL_JOB = 32, 2, 1_024
"""The most GPUs, clusters and samples per batch."""


def chain(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the best plan found and its bound, with notes on what the plan leaves unused."""
    if instance.view.costs.prices_layouts:
        search = LayoutSearch(instance, run)
        layout_method.run_phases(search)
        prefer_fewer_gpus(search)
        answer = choose_plan(search)
        if not instance.search.simplest_within:
            answer = prefer_measured(search, answer)
    else:
        answer = profile_method.solve(instance, run)
    if not isinstance(answer.plan, PipelinePlan):
        return answer
    notes = (hint.message for hint in hints(instance, answer.plan))
    return replace(answer, notes=(*answer.notes, *notes))


def ilp(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the best plan that an integer program finds for any configuration."""
    from planner.solvers.heterogeneous_training.formulation import stage_assignment as program
    from planner.solvers.heterogeneous_training.formulation.layer_partition import IlpLayoutSearch

    if instance.view.costs.prices_layouts:
        search = IlpLayoutSearch(instance, run)
        answer, version = layout_method.run_phases(search), search.version
    else:
        answer, version = program.solve(instance, run)
    return replace(answer, backends={"highs": version} if version else {})


def holmes(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the best plan with layers in proportion to the speed of each cluster."""
    if instance.view.costs.prices_layouts:
        return baseline_answer(Holmes(instance, run).solve())
    return profile_baselines.holmes(instance, run)


def uniform(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the best plan with equally many layers on every stage."""
    if instance.view.costs.prices_layouts:
        return baseline_answer(Uniform(instance, run).solve())
    return profile_baselines.uniform(instance, run)


def closed_form(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the best plan according to the usual closed form of the iteration time."""
    if instance.view.costs.prices_layouts:
        return baseline_answer(ClosedForm(instance, run).solve())
    return profile_baselines.closed_form(instance, run)


def single_cluster(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the best plan found that stays inside one cluster."""
    if instance.view.costs.prices_layouts:
        return baseline_answer(in_one_cluster(instance, run))
    return profile_baselines.single_cluster(instance, run)


def is_quick_to_split_evenly(instance: HeterogeneousTraining) -> bool:
    """Return whether the baseline `uniform` is fast enough for a headline."""
    view = instance.view
    max_gpus, max_clusters, max_batch = _SMALL_JOB
    return (
        view.gpus <= max_gpus
        and len(view.alive) <= max_clusters
        and view.training.global_batch <= max_batch
    )


def idle_gpu_advice(instance: HeterogeneousTraining, plan: PipelinePlan) -> str | None:
    """Return which GPUs are idle; the layout search also looks for a batch that uses them."""
    if not instance.view.costs.prices_layouts:
        return idle_words(instance, plan)
    seconds = Iteration(instance.view, plan).time
    return batch_advice(instance, plan, seconds, Run(), field="training.global_batch=")


def _why_no_program(instance: HeterogeneousTraining) -> str | None:
    if not instance.clusters:
        return "`graph` and `scattered` have no integer program; describe the GPUs as `clusters`"
    if instance.sailor_network:
        return (
            "it models the 1F1B schedule, which `sailor_network` replaces by a closed form; "
            "describe the network by the clusters' `nics` and by `links` instead"
        )
    return None


def _formulate(instance: HeterogeneousTraining, around: Plan) -> Formulation:
    if not isinstance(around, PipelinePlan) or evaluate(instance, around).objective.value is None:
        raise CapabilityError("`around` must be a pipeline plan that this instance can evaluate")
    build = layout_formulation if instance.view.costs.prices_layouts else per_layer_formulation
    return build(instance.view, around)


LINEAR = Builder(build=_formulate, refuses=_why_no_program, needs_plan=lambda instance: True)
