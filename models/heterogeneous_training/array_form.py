"""The layer partitions of one pipeline as arrays, evaluated by the vectorised 1F1B recurrence.

The caller gives a plan, `around`, which fixes everything but the number of layers of each stage.
An array `layers[stage]` then describes a plan, and `score` evaluates many such arrays at once.
The instance must have a transformer `model`.
"""

import numpy as np

from planner.models.base.array_form import ArrayForm, Scores
from planner.models.base.arrays import BoolArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.constraints.rule import Rule
from planner.models.heterogeneous_training.costs.constraints.quantities import (
    LAYERS,
    plan_values,
)
from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.evaluate import evaluate
from planner.models.heterogeneous_training.evaluation.structure import has_short_stage
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.plan import AnyPlan
from planner.models.heterogeneous_training.search_space.factory import PipelineFactory


class LayerPartitions(ArrayForm):
    """The layers of each stage. Degrees, GPUs, recomputation and warm-up are those of `around`."""

    quantity = "the number of layers of each pipeline stage"
    is_integer = True
    needs_plan = True

    def __init__(self, instance: HeterogeneousTraining, around: AnyPlan) -> None:
        if instance.model is None or not isinstance(around, PipelinePlan):
            raise CapabilityError(
                "layer partitions need a pipeline for a `model`; with `profiles`, `scattered` or "
                "`graph`, give each plan to `evaluate`"
            )
        for violation in evaluate(instance, around).violations:
            if violation.code != "memory-over-limit":
                cause = f"{violation.where} ({violation.code}, `{violation.constraint}`)"
                raise CapabilityError(f"`around` may violate only the memory limit: {cause}")

        view = instance.view
        warmups = [stage.extra_warmup for stage in around.stages]
        pipeline = PipelineFactory(view).build(Degrees.of(around), view.places(around), warmups)
        assert pipeline is not None
        self._view = view
        self._around = around
        self._pipeline = pipeline

        recomputes = (
            pipeline.degrees.recomputes
        )  # The recomputation settings that a stage may have.
        self._recompute = np.array([[recomputes.index(stage.recompute)] for stage in around.stages])
        """The position in `recomputes` of each stage's setting, (stages, 1)."""

        self.axes = {"stage": range(pipeline.stages)}
        self.limits = (1, view.layers)  # The range of an entry.

        # `work_size` limits the partitions that are scored at once. It is the size, per partition,
        # of the largest temporary array. That has one table of costs, as large as `pipeline.fixed`,
        # for each chunk (virtual stage) of a stage.
        self.work_size = pipeline.chunks * pipeline.fixed.size

        runs_by_plan = view.corrections.ran  # The user's measured runs, in one list for each plan.
        self._measured = [
            (self.array(first_run.plan), evaluate(instance, first_run.plan))
            for first_run, *_ in runs_by_plan.values()
            if self._layout(first_run.plan) == self._layout(around)
        ]
        """The partitions that the user has run. Their measured times replace simulated ones."""

    def score(self, plans: IntArray) -> Scores:
        """Return the iteration time of each partition `plans[plan, stage]`, and whether it fits.

        The time is NaN if the layers do not add up, or if a stage has too few for its chunks.
        """
        view = self._view
        pipeline = self._pipeline
        has_all_layers = plans.sum(axis=1) == view.layers
        is_valid = has_all_layers & ~has_short_stage(view, plans, pipeline.chunks)

        value = np.full(len(plans), np.nan)
        feasible = np.zeros(len(plans), dtype=bool)
        if is_valid.any():
            costs = pipeline.stage_costs(plans[is_valid], self._recompute)
            value[is_valid] = pipeline.simulate(costs)
            # The excess [stage, plan] is a share of the memory limit.
            feasible[is_valid] = (costs.excess_memory <= 0).all(axis=0)

        for layers, evaluation in self._measured:
            is_measured = (plans == layers).all(axis=1)
            value[is_measured] = evaluation.objective.value
            feasible[is_measured] = not evaluation.violations
        return Scores(value, feasible)

    def meets(self, rule: Rule, plans: IntArray) -> BoolArray:
        """Return which partitions meet a rule; `around` decides those on GPUs and TP degrees."""
        if rule.quantity.name == LAYERS:
            return rule.is_met(plans.astype(float))
        values = plan_values(rule.quantity.name, self._view.given, self._around)
        assert values is not None
        return np.full(len(plans), rule.is_met(values))

    def plan(self, array: IntArray) -> PipelinePlan:
        """Return the pipeline with these layers."""
        pairs = zip(self._around.stages, array.tolist(), strict=True)
        stages = tuple(stage.model_copy(update={"layers": count}) for stage, count in pairs)
        return self._around.model_copy(update={"stages": stages})

    def array(self, plan: AnyPlan) -> IntArray:
        """Return the layers of a plan that differs from `around` in nothing else."""
        if not isinstance(plan, PipelinePlan) or self._layout(plan) != self._layout(self._around):
            raise CapabilityError("the plan differs in more than its layers; give it as `around`")
        return np.array([stage.layers for stage in plan.stages])

    def _layout(self, plan: PipelinePlan) -> object:
        """Return a key that is equal for plans which differ only in their layers.

        It is `None` if the plan names a cluster that the instance lacks.
        """
        hosts = (host for stage in plan.stages for host in stage.hosts)
        if any(host.cluster not in self._view.index for host in hosts):
            return None

        settings = [(stage.recompute, stage.extra_warmup) for stage in plan.stages]
        return Degrees.of(plan), self._view.places(plan), settings
