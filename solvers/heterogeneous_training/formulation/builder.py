"""The `Builder` of `planner.formulate`: an integer program for the degrees of a given plan.

The user gives a plan `around`, whose parallelism degrees stay fixed. The program depends on how the
instance prices a stage. If it prices whole parallel layouts of a transformer (`prices_layouts`),
the plan's GPUs stay fixed too, and the program chooses the layers of each stage. With tables of
per-layer costs, it chooses both GPUs and layers.

This module wraps either program as a `Formulation`. That names the variables which users may
constrain, says in `scope` which plans the program covers and in `accuracy` whether its objective is
their exact time, and decodes a solution into a plan. PuLP is imported only when it is needed.
"""

import contextlib
from collections import defaultdict
from functools import partial
from typing import Any

import numpy as np

from planner.models.base.artefacts import Plan
from planner.models.base.errors import CapabilityError, SpentError
from planner.models.heterogeneous_training.costs.constraints.quantities import (
    GPUS,
    LAYERS,
    TENSOR,
    plan_values,
)
from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.evaluate import evaluate
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.proofs.profiles.contiguous.graph_builder import (
    StageGraphBuilder,
)
from planner.models.heterogeneous_training.proofs.profiles.contiguous.stage_graph import StageGraph
from planner.models.heterogeneous_training.proofs.profiles.work_bound import bounded_configurations
from planner.models.heterogeneous_training.search_space.factory import PipelineFactory
from planner.models.heterogeneous_training.search_space.placements import is_contiguous_placement
from planner.models.heterogeneous_training.view import Configuration, View
from planner.solvers.engines.names import name_variables
from planner.solvers.formulation import (
    MOST_VARIABLES,
    Accuracy,
    Builder,
    Formulation,
)
from planner.solvers.formulation_start import Agreement
from planner.solvers.libraries.interface import Assignment
from planner.solvers.nearest_solution import nearest_solution

_CUTOFF_FACTOR = 1e6
"""A multiple of the lower bound that exceeds the time of every plan, as a finite cutoff."""


def layout_formulation(view: View, around: PipelinePlan) -> Formulation:
    """Return the program that divides the layers among the stages of a plan."""
    from planner.solvers.engines.pulp_model import pulp
    from planner.solvers.heterogeneous_training.formulation.decoding import chosen_layers
    from planner.solvers.heterogeneous_training.formulation.layer_moves import repair_by_moves
    from planner.solvers.heterogeneous_training.formulation.layer_partition import partition_ilp
    from planner.solvers.heterogeneous_training.formulation.schedule import FULL

    extra_warmup = [stage.extra_warmup for stage in around.stages]
    degrees = Degrees.of(around)
    if "recompute" in view.search.per_stage:
        # Stages may differ in their recomputation, so each may take any allowed kind.
        degrees = degrees._replace(recomputes=tuple(view.recomputes))
    pipeline = PipelineFactory(view).build(degrees, view.places(around), extra_warmup)
    if pipeline is None:
        raise CapabilityError("the stages of `around` are outside the search space")

    # `FULL` sets the largest sizes up to which the program is exact.
    program = partition_ilp(pipeline, FULL)

    # The public variables: a binary per stage and layer count, and each stage's layer count.
    has_layers = {}
    layers = {}
    for stage, binaries in enumerate(program.has_layers):
        for count, binary in binaries.items():
            has_layers[stage, count] = binary
        layers[stage] = pulp.lpSum(count * binary for count, binary in binaries.items())

    scope = "the layers of each stage, for the degrees, GPUs and warm-up of one plan"

    # Each `estimate` is a text on why the stage costs, or the schedule, are not exact; else `None`.
    approximations = [reason for reason in (program.estimate, program.schedule.estimate) if reason]
    if view.corrections.ran:  # The user has given measured times of some plans.
        approximations.append("measured plans are priced as untried ones")

    return Formulation(
        library="pulp",
        model=program.problem,
        variables={"layers": layers, "has_layers": has_layers},
        quantities={
            LAYERS: layers,
            **{name: plan_values(name, view.given, around) for name in (GPUS, TENSOR)},
        },
        objective="iteration_time",
        unit="s",
        scale=program.schedule.unit,
        accuracy="approximation" if approximations else "exact",
        scope="; ".join([scope, *approximations]),
        decode=lambda _: pipeline.plan(np.array(chosen_layers(program))),
        agreement=partial(_partition_agreement, program.problem, has_layers),
        _assignment=partial(_partition_assignment, has_layers),
        _fit=partial(nearest_solution, partial(repair_by_moves, pipeline, program)),
    )


def _partition_assignment(has_layers: dict[tuple[int, int], Any], plan: PipelinePlan) -> Assignment:
    """Return a plan's value of each binary; nothing if one of its layer counts has no binary."""
    counts = {(index, stage.layers) for index, stage in enumerate(plan.stages)}
    if not counts <= has_layers.keys():
        return []
    return [(binary, int(key in counts)) for key, binary in has_layers.items()]


def _partition_agreement(
    problem: Any, has_layers: dict[tuple[int, int], Any], plan: PipelinePlan
) -> Agreement:
    """Return an objective that is highest at a plan's layer counts, to derive a MIP start.

    It is the negative squared distance, so layers that must move are spread over several stages.
    """
    weights = [
        (binary, -((count - plan.stages[stage].layers) ** 2))
        for (stage, count), binary in has_layers.items()
    ]

    # Name the rows that order the passes. They only compute the time, and exclude no plan.
    names = (row.name for row in problem.constraints())
    timing_rows = {name for name in names if name.startswith("precedence_")}
    return Agreement(weights, timing_rows)


def per_layer_formulation(view: View, around: PipelinePlan) -> Formulation:
    """Return the program that chooses the GPUs and layers of each stage."""
    from planner.solvers.engines.pulp_model import pulp
    from planner.solvers.heterogeneous_training.formulation.decoding import chosen_trail
    from planner.solvers.heterogeneous_training.formulation.schedule import FULL
    from planner.solvers.heterogeneous_training.formulation.stage_assignment import (
        stage_assignment_ilp,
    )

    graph = _full_stage_graph(view, around)
    program = stage_assignment_ilp(graph, [stage.extra_warmup for stage in around.stages], FULL)

    # `picks` has a list of binaries for each stage, with one for each candidate that fits.
    if not all(program.picks):
        raise CapabilityError("no stage fits with the warm-up of `around`; give another plan")

    # Each binary picks one candidate for a stage: some GPUs, and a range of layers. It gets a
    # readable name, and is a term of the public variables `layers` and `on_cluster`.
    binary_by_name: dict[tuple[Any, ...], Any] = {}
    layer_terms: dict[int, list[Any]] = defaultdict(list)
    cluster_terms: dict[tuple[int, str], list[Any]] = defaultdict(list)
    for stage, (candidates, binaries) in enumerate(zip(program.stages, program.picks, strict=True)):
        for index, binary in enumerate(binaries):
            place = graph.tables.placements.states[candidates.state[index]].place
            clusters = [view.clusters[part.cluster].name for part in place.parts]
            first, end = int(candidates.start[index]), int(candidates.end[index])

            binary_by_name[stage, ".".join(clusters), first, end, index] = binary
            layer_terms[stage].append((end - first) * binary)
            for name in clusters:
                cluster_terms[stage, name].append(binary)
    name_variables({"stage": binary_by_name})

    scope = f"the layers and contiguously placed GPUs of each stage, for {graph.config}"
    if view.search.extra_warmup:
        scope += " and the warm-up of one plan"

    accuracy: Accuracy = "exact"
    if not is_contiguous_placement(view, view.places(around)):
        accuracy = "restriction"
        scope += "; the given plan places its stages otherwise, and may be faster"
    if program.schedule.estimate:  # A text on why the objective is not the exact time.
        accuracy = "approximation"
        scope += f"; {program.schedule.estimate}"

    return Formulation(
        library="pulp",
        model=program.problem,
        variables={
            "layers": {stage: pulp.lpSum(terms) for stage, terms in layer_terms.items()},
            "on_cluster": {
                (stage, cluster.name): pulp.lpSum(cluster_terms[stage, cluster.name])
                for stage in layer_terms
                for cluster in view.clusters
            },
        },
        objective="iteration_time",
        unit="s",
        scale=program.schedule.unit,
        accuracy=accuracy,
        scope=scope,
        # A trail lists the chosen candidates of several plans; here it holds only plan 0.
        decode=lambda _: graph.plan(chosen_trail(program), 0),
        _assignment=partial(_stage_assignment, view, binary_by_name),
    )


def _stage_assignment(
    view: View, binary_by_name: dict[tuple[Any, ...], Any], plan: PipelinePlan
) -> Assignment:
    """Return values that give each stage a plan's layers and clusters; nothing if there are none.

    The public variables do not tell apart the candidates that agree in these, so any one serves.
    """
    candidates = {}
    for (stage, clusters, first, end, _), binary in binary_by_name.items():
        candidates[stage, clusters, end - first] = binary

    picked = set()
    for index, (stage, place) in enumerate(zip(plan.stages, view.places(plan), strict=True)):
        clusters = ".".join(view.clusters[part.cluster].name for part in place.parts)
        if (index, clusters, stage.layers) not in candidates:
            return []
        picked.add(id(candidates[index, clusters, stage.layers]))
    return [(binary, int(id(binary) in picked)) for binary in binary_by_name.values()]


def _full_stage_graph(view: View, around: PipelinePlan) -> StageGraph:
    """Return all candidate stages for the degrees of a plan, however slow they are."""
    for bound, config in bounded_configurations(view):
        if not _has_configuration(around, config):
            continue

        with contextlib.suppress(SpentError):  # Raised if the graph is too large to build.
            graph = StageGraphBuilder(view).below(config, _CUTOFF_FACTOR * bound)
            if not graph.has_plans:
                continue

            # The program has a variable for each candidate stage, and each candidate boundary.
            boundary_count = sum(len(boundaries.link_time) for boundaries in graph.boundaries)
            if graph.size + boundary_count <= MOST_VARIABLES:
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
    """Return whether a plan has the degrees, and one of the recomputations, of a configuration."""
    return (
        (plan.data, plan.micro_batch, plan.interleave, plan.sharded_optimizer, len(plan.stages))
        == (config.data, config.micro_batch, config.interleave, config.sharded, config.stages)
        and all(stage.tensor in config.tensors for stage in plan.stages)
        and all(stage.recompute in config.recomputes for stage in plan.stages)
    )


def _why_no_program(instance: HeterogeneousTraining) -> str | None:
    """Return why an instance has no integer program, or `None` if it has one."""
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

    if instance.view.costs.prices_layouts:
        return layout_formulation(instance.view, around)
    return per_layer_formulation(instance.view, around)


LINEAR = Builder(build=_formulate, refuses=_why_no_program, needs_plan=lambda instance: True)
