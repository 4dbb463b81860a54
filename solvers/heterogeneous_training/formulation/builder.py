"""The `Builder` of `planner.formulate`: an integer program for the degrees of a given plan.

It selects `layer_partition` under cost model 2 and `stage_assignment` for per-layer costs, and
states the program's public variables, its scope and its accuracy.
"""

import contextlib
from collections import defaultdict
from functools import partial
from typing import Any

import numpy as np

from planner.models.base.artefacts import Plan
from planner.models.base.errors import CapabilityError, SpentError
from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.evaluate import evaluate
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.proofs.profiles.contiguous.stage_graph import (
    StageGraph,
    StageGraphBuilder,
)
from planner.models.heterogeneous_training.proofs.profiles.work_bound import bounded_configurations
from planner.models.heterogeneous_training.search_space.pipeline import PipelineFactory
from planner.models.heterogeneous_training.search_space.placements import is_contiguous_placement
from planner.models.heterogeneous_training.view import Configuration, View
from planner.solvers.engines.names import name_variables
from planner.solvers.formulation import MOST_VARIABLES, Accuracy, Agreement, Builder, Formulation

_CUTOFF_FACTOR = 1e6
"""A multiple of the lower bound that exceeds the time of every plan, as a finite cutoff."""


def layout_formulation(view: View, around: PipelinePlan) -> Formulation:
    """Return the program that divides the layers among the stages of a plan."""
    from pulp import lpSum

    from planner.solvers.heterogeneous_training.formulation.decoding import chosen_layers
    from planner.solvers.heterogeneous_training.formulation.layer_partition import partition_ilp
    from planner.solvers.heterogeneous_training.formulation.schedule import FULL

    extras = [stage.extra_warmup for stage in around.stages]
    degrees = Degrees.of(around)
    if "recompute" in view.search.per_stage:
        degrees = degrees._replace(recomputes=tuple(view.recomputes))
    pipeline = PipelineFactory(view).build(degrees, view.places(around), extras)
    if pipeline is None:
        raise CapabilityError("the stages of `around` are outside the search space")
    program = partition_ilp(pipeline, FULL)
    stages = list(enumerate(program.has_layers))
    has_layers = {
        (stage, count): pick for stage, candidates in stages for count, pick in candidates.items()
    }
    layers = {
        stage: lpSum(count * pick for count, pick in candidates.items())
        for stage, candidates in stages
    }
    scope = "the layers of each stage, for the degrees, GPUs and warm-up of one plan"
    estimates = list(filter(None, [program.estimate, program.schedule.estimate]))
    if view.corrections.ran:
        estimates.append("measured plans are priced as untried ones")
    return Formulation(
        library="pulp",
        model=program.problem,
        variables={"layers": layers, "has_layers": has_layers},
        objective="iteration_time",
        unit="s",
        scale=program.schedule.unit,
        accuracy="approximation" if estimates else "exact",
        scope="; ".join([scope, *estimates]),
        decode=lambda _: pipeline.plan(np.array(chosen_layers(program))),
        agreement=partial(_partition_agreement, program.problem, has_layers),
    )


def _partition_agreement(
    problem: Any, has_layers: dict[tuple[int, int], Any], plan: PipelinePlan
) -> Agreement:
    """Return the negative squared distance from a plan's layers, which spreads those that move."""
    weights = [
        (pick, -((count - plan.stages[stage].layers) ** 2))
        for (stage, count), pick in has_layers.items()
    ]
    names = (row.name for row in problem.constraints())
    return Agreement(weights, {name for name in names if name.startswith("precedence_")})


def per_layer_formulation(view: View, around: PipelinePlan) -> Formulation:
    """Return the program that chooses the GPUs and layers of each stage."""
    from pulp import lpSum

    from planner.solvers.heterogeneous_training.formulation.decoding import chosen_trail
    from planner.solvers.heterogeneous_training.formulation.schedule import FULL
    from planner.solvers.heterogeneous_training.formulation.stage_assignment import (
        stage_assignment_ilp,
    )

    graph = _full_stage_graph(view, around)
    program = stage_assignment_ilp(graph, [stage.extra_warmup for stage in around.stages], FULL)
    if not all(program.picks):
        raise CapabilityError("no stage fits with the warm-up of `around`; give another plan")
    picks: dict[tuple[Any, ...], Any] = {}
    layers: dict[int, list[Any]] = defaultdict(list)
    hosted: dict[tuple[int, str], list[Any]] = defaultdict(list)
    for stage, (candidates, binaries) in enumerate(zip(program.stages, program.picks, strict=True)):
        for index, binary in enumerate(binaries):
            parts = graph.tables.placements.states[candidates.state[index]].place.parts
            clusters = [view.clusters[part.cluster].name for part in parts]
            first, end = int(candidates.start[index]), int(candidates.end[index])
            picks[stage, ".".join(clusters), first, end, index] = binary
            layers[stage].append((end - first) * binary)
            for name in clusters:
                hosted[stage, name].append(binary)
    name_variables({"stage": picks})
    scope = f"the layers and contiguously placed GPUs of each stage, for {graph.config}"
    if view.search.extra_warmup:
        scope += " and the warm-up of one plan"
    accuracy: Accuracy = "exact"
    if not is_contiguous_placement(view, view.places(around)):
        accuracy = "restriction"
        scope += "; the given plan places its stages otherwise, and may be faster"
    if program.schedule.estimate:
        accuracy = "approximation"
        scope += f"; {program.schedule.estimate}"
    return Formulation(
        library="pulp",
        model=program.problem,
        variables={
            "layers": {stage: lpSum(terms) for stage, terms in layers.items()},
            "on_cluster": {
                (stage, cluster.name): lpSum(hosted[stage, cluster.name])
                for stage in layers
                for cluster in view.clusters
            },
        },
        objective="iteration_time",
        unit="s",
        scale=program.schedule.unit,
        accuracy=accuracy,
        scope=scope,
        decode=lambda _: graph.plan(chosen_trail(program), 0),
    )


def _full_stage_graph(view: View, around: PipelinePlan) -> StageGraph:
    """Return all candidate stages for the degrees of a plan, however slow they are."""
    for bound, config in bounded_configurations(view):
        if not _has_configuration(around, config):
            continue
        with contextlib.suppress(SpentError):
            graph = StageGraphBuilder(view).below(config, _CUTOFF_FACTOR * bound)
            if not graph.has_plans:
                continue
            if (
                graph.size + sum(len(arcs.busy) for arcs in graph.boundaries)
                <= MOST_VARIABLES
            ):
                return graph
        raise CapabilityError(
            f"the model for {config} would have more than {MOST_VARIABLES:,} variables; give a "
            "plan with fewer stages as `around`, or use fewer clusters"
        )
    if not is_contiguous_placement(view, view.places(around)):
        raise CapabilityError(
            "the model places stages contiguously, and no such placement fits the degrees of this "
            "plan; give a plan with other degrees as `around`"
        )
    raise CapabilityError("the degrees of the plan are outside the search space")


def _has_configuration(plan: PipelinePlan, config: Configuration) -> bool:
    return (
        (plan.data, plan.micro_batch, plan.interleave, plan.sharded_optimizer, len(plan.stages))
        == (config.data, config.micro_batch, config.interleave, config.sharded, config.stages)
        and all(stage.tensor in config.tensors for stage in plan.stages)
        and all(stage.recompute in config.recomputes for stage in plan.stages)
    )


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
