"""The `constraints` of an instance as limits on pipeline stages, for searches and their proofs.

A pool's *quota* is the most GPUs that the rules leave to a plan there. A rule is *coupled* if one
of its rows adds up several entries, so that limits on single stages cannot express it.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.constraints.compilation import rules_of
from planner.models.constraints.fields import constraints_of
from planner.models.constraints.rule import Rule
from planner.models.heterogeneous_training.costs.constraints.integer_rows import (
    IntegerRows,
    integer_rows,
)
from planner.models.heterogeneous_training.costs.constraints.quantities import (
    GPUS,
    LAYERS,
    QUANTITIES,
    TENSOR,
    allowed_stage_counts,
    placement_values,
    plan_values,
    with_stages,
)
from planner.models.heterogeneous_training.costs.places import Place
from planner.models.heterogeneous_training.input.fields import Fields
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan


def is_coupled(rule: Rule) -> bool:
    """Return whether some row of a rule has several entries."""
    return bool(np.diff(rule.matrix.indptr).max() > 1)


@dataclass(frozen=True)
class StageLimits:
    """The rules for one number of stages, and the limits that they imply for each stage."""

    rules: Sequence[Rule]
    layers: IntegerRows
    gpus: IntegerRows
    """Its entries are the flattened `[stage, pool]`."""
    max_tensor: FloatArray
    """The highest TP degree, as `[stage, pool]`."""

    @cached_property
    def coupled_layer_rules(self) -> list[Rule]:
        """The rules that a partition may break although it is within the bounds of `layers`."""
        return [rule for rule in self.rules if rule.quantity.name == LAYERS and is_coupled(rule)]

    def coupled_excess(self, layers: IntArray) -> FloatArray:
        """Return by how much each partition of `layers[plan, stage]` misses the coupled rules."""
        excess = np.zeros(len(layers))
        for rule in self.coupled_layer_rules:
            excess += rule.excess(layers.astype(float)).sum(axis=1)
        return excess

    def allows_stage(self, stage: int, tensor: int, parts: Iterable[tuple[int, int]]) -> bool:
        """Return whether a stage is within its own limits; `parts` are (pool, replicas)."""
        pools = self.max_tensor.shape[1]
        gpus = np.zeros(pools)
        for pool, replicas in parts:
            if tensor > self.max_tensor[stage, pool]:
                return False
            gpus[pool] += replicas * tensor

        entries = slice(stage * pools, (stage + 1) * pools)
        return bool(((self.gpus.low[entries] <= gpus) & (gpus <= self.gpus.high[entries])).all())

    def allows_places(self, places: Sequence[Place]) -> bool:
        """Return whether a placement meets all rules on `gpus` and `tensor`."""
        rules = [rule for rule in self.rules if rule.quantity.name != LAYERS]
        if not rules:
            return True

        replicas = np.zeros(self.max_tensor.shape)
        for stage, place in enumerate(places):
            for part in place.parts:
                replicas[stage, part.cluster] += part.replicas
        tensors = np.array([place.tensor for place in places], dtype=float)
        return all(
            rule.is_met(placement_values(rule.quantity.name, replicas, tensors)) for rule in rules
        )

    def quotas(self) -> FloatArray:
        """Return a limit on each pool's GPUs, from the rows that count them in every stage."""
        factors = self.gpu_factors
        least_factor = factors.min(axis=1)  # [row, pool]
        is_cap = (factors >= 0).all(axis=(1, 2))[:, None] & (least_factor > 0)
        with np.errstate(divide="ignore", invalid="ignore"):
            by_row = np.where(is_cap, self.gpus.limit[:, None] / least_factor, np.inf)
        return np.asarray(np.floor(by_row.min(axis=0)))

    def stage_sizes(self, pools: Sequence[int], max_ratio: float) -> tuple[float, float]:
        """Return the range of the GPUs of a pipeline's smallest possible stage.

        The stages lie in `pools`, and each may be up to `max_ratio` times as large as that stage.
        """
        # A row is lowest if each stage lies in the pool with its least factor, and is small where
        # that factor is positive. The row is then `slope` times the size of the smallest stage.
        is_allowed = self.gpus.high.reshape(self.max_tensor.shape)[:, pools] > 0
        if not is_allowed.any(axis=1).all():
            return 1, 0
        least_factor = np.where(is_allowed, self.gpu_factors[:, :, pools], np.inf).min(axis=2)
        slope = np.where(least_factor > 0, least_factor, max_ratio * least_factor).sum(axis=1)

        limit = self.gpus.limit
        if (limit[slope == 0] < 0).any():
            return 1, 0
        fewest = (limit[slope < 0] / slope[slope < 0]).max(initial=1)
        most = (limit[slope > 0] / slope[slope > 0]).min(initial=np.inf)
        return float(fewest), float(most)

    @cached_property
    def gpu_factors(self) -> FloatArray:
        """The matrix of the rows on `gpus`, as `[row, stage, pool]`."""
        return np.asarray(self.gpus.matrix.toarray().reshape(-1, *self.max_tensor.shape))


class PipelineRules:
    """The rules of an instance with a `model`, compiled for each allowed number of stages.

    They also hold for copies of the instance with fewer nodes or a narrower `search`.

    Attributes
    ----------
    names
        Those of the constraints that are not off.
    limits
        By the number of stages; a number that the rules exclude is missing.
    quotas, max_tensor
        The most GPUs and the highest TP degree of each pool, in any plan.
    """

    def __init__(self, given: Fields) -> None:
        self._given = given
        self.names = tuple(constraint.name for constraint in constraints_of(given))

        self.limits: dict[int, StageLimits] = {}
        for stages in allowed_stage_counts(given):
            if limits := _stage_limits(given, stages):
                self.limits[stages] = limits

        nothing = np.zeros(len(given.clusters))
        possible = self.limits.values()
        self.quotas = np.max([nothing, *(limits.quotas() for limits in possible)], axis=0)
        tensors = (limits.max_tensor.max(axis=0) for limits in possible)
        self.max_tensor = np.max([nothing, *tensors], axis=0)
        self._stage_sizes: dict[object, tuple[float, float]] = {}

    def allows(self, plan: PipelinePlan) -> bool:
        """Return whether a well-formed plan meets all rules."""
        limits = self.limits.get(len(plan.stages))
        if limits is None:
            return False

        for rule in limits.rules:
            values = plan_values(rule.quantity.name, self._given, plan)
            if values is None or not rule.is_met(values):
                return False
        return True

    def stage_sizes(self, stages: int, pools: Sequence[int], ratio: float) -> tuple[float, float]:
        """Return `StageLimits.stage_sizes`, or an empty range for an excluded number of stages."""
        if stages not in self.limits:
            return 1, 0
        key = stages, tuple(pools), ratio
        if key not in self._stage_sizes:
            self._stage_sizes[key] = self.limits[stages].stage_sizes(list(pools), ratio)
        return self._stage_sizes[key]


def _stage_limits(given: Fields, stages: int) -> StageLimits | None:
    """Return the limits for a number of stages; `None` if propagation finds that none is met."""
    assert given.model is not None
    total = given.model.layers
    if stages > total:
        return None

    rules = rules_of(given, [with_stages(quantity, stages) for quantity in QUANTITIES])

    def rules_on(name: str) -> list[Rule]:
        return [rule for rule in rules if rule.quantity.name == name]

    ones = np.ones(stages)
    all_layers = np.array([ones, -ones]), np.array([total, -total], dtype=float)
    layers = integer_rows(rules_on(LAYERS), [all_layers], low=ones, high=total * ones)

    # No pool gives more than it has, and every stage needs a GPU.
    supply = np.array([pool.gpus for pool in given.clusters], dtype=float)
    within_pools = np.tile(np.eye(len(supply)), stages), supply
    nonempty_stages = -np.repeat(np.eye(stages), len(supply), axis=1), -ones
    high = np.tile(supply, stages)
    gpus = integer_rows(rules_on(GPUS), [within_pools, nonempty_stages], np.zeros_like(high), high)

    # Each row of these rules has one entry, or none for a stage that the pipeline lacks.
    max_tensor = np.full(len(high), np.inf)
    for rule in rules_on(TENSOR):
        entries = rule.matrix.indices
        max_tensor[entries] = np.minimum(max_tensor[entries], rule.upper)

    if layers is None or gpus is None or any(rule.upper < 0 for rule in rules_on(TENSOR)):
        return None
    return StageLimits(rules, layers, gpus, max_tensor.reshape(stages, -1))
