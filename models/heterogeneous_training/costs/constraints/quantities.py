"""The quantities of a pipeline that `constraints` can limit: each stage's layers, GPUs and TP.

Their entries depend on the number of stages, so a constraint is compiled once for each number. The
file is checked against the longest pipeline that `search` allows.
"""

from dataclasses import replace
from functools import partial

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.artefacts import Plan
from planner.models.base.plan_quantity import Cells, Column, PlanQuantity
from planner.models.heterogeneous_training.costs.base_view import BaseView
from planner.models.heterogeneous_training.costs.search_defaults import default_stage_counts
from planner.models.heterogeneous_training.input.fields import Fields
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan

LAYERS, GPUS, TENSOR = "layers", "gpus", "tensor"

_STAGE = "a number from 0, or `last`. A stage that a plan lacks counts as 0; `for_each` skips it"
_STAGE_AND_POOL = {"stage": _STAGE, "pool": "the name of a pool"}


def allowed_stage_counts(given: Fields) -> list[int]:
    """Return the numbers of stages that `search` allows, in ascending order."""
    return sorted(set(given.search.pipeline or default_stage_counts(BaseView(given))))


def _cells(name: str, stages: int | None, given: Fields) -> Cells:
    """Return the cells of a quantity, stage by stage; without `stages`, of the longest pipeline."""
    assert given.model is not None
    if stages is None:
        stages = min(allowed_stage_counts(given)[-1], given.model.layers)
        label_count = stages
    else:
        label_count = max(stages, given.model.layers)  # A rule may name a stage that is missing.

    pools = [pool.name for pool in given.clusters]
    cells_per_stage = 1 if name == LAYERS else len(pools)
    entry = np.arange(stages * cells_per_stage)
    stage, pool = np.divmod(entry, cells_per_stage)

    numbers = [str(number) for number in range(label_count)]
    columns = {"stage": Column(numbers, stage, aliases={"last": [stages - 1]})}
    if name != LAYERS:
        columns["pool"] = Column(pools, pool)
    return Cells(columns=columns, entry=entry, is_of_one_plan=True)


def plan_values(name: str, given: Fields, plan: Plan, _: object = None) -> FloatArray | None:
    """Return the entries of a quantity, if the plan is a pipeline on the instance's pools."""
    index = {pool.name: number for number, pool in enumerate(given.clusters)}
    if not isinstance(plan, PipelinePlan) or not plan.clusters <= index.keys():
        return None
    if name == LAYERS:
        return np.array([stage.layers for stage in plan.stages], dtype=float)

    replicas = np.zeros((len(plan.stages), len(index)))
    for number, stage in enumerate(plan.stages):
        for host in stage.hosts:
            replicas[number, index[host.cluster]] += (host.replicas or plan.data) * plan.context
    tensors = np.array([stage.tensor for stage in plan.stages], dtype=float)
    return placement_values(name, replicas, tensors)


def placement_values(name: str, replicas: FloatArray, tensors: FloatArray) -> FloatArray:
    """Return the entries of `gpus` or `tensor`, from `replicas[stage, pool]` and TP degrees."""
    groups = replicas if name == GPUS else np.minimum(replicas, 1)
    return np.asarray(groups * tensors[:, None]).ravel()


def _refuses(given: Fields, _: bool) -> tuple[str, str] | None:
    if given.model is not None:
        return None
    if given.profiles:
        fix = (
            "Give a `model`, restrict `search` and the `nodes` of a pool, or limit `layers` and "
            "`on_cluster` with `planner.formulate`."
        )
        return "the search over measured `profiles` takes no constraints", fix
    form = "scattered" if given.graph is None else "graph"
    return f"`{form}` takes no constraints", "Describe the job by `cluster`, `model` and `job`."


def with_stages(quantity: PlanQuantity, stages: int) -> PlanQuantity:
    """Return a quantity with the cells of a pipeline of this length."""
    cells = partial(_cells, quantity.name, stages)
    return replace(quantity, cells=cells, for_plan=None, summed_only_by=None)


def _for_plan(quantity: PlanQuantity, plan: Plan) -> PlanQuantity:
    return with_stages(quantity, len(plan.stages)) if isinstance(plan, PipelinePlan) else quantity


def _quantity(name: str, meaning: str, columns: dict[str, str]) -> PlanQuantity:
    quantity = PlanQuantity(
        name=name,
        meaning=meaning,
        columns=columns,
        cells=partial(_cells, name, None),
        values=partial(plan_values, name),
        is_integer=True,
        refuses=_refuses,
    )
    if name == TENSOR:  # Degrees do not add up.
        quantity = replace(quantity, only_upper_limits=True, summed_only_by="[stage, pool]")
    return replace(quantity, for_plan=partial(_for_plan, quantity))


QUANTITIES = (
    _quantity(LAYERS, "The layers of a stage, over all its interleaved chunks.", {"stage": _STAGE}),
    _quantity(GPUS, "The GPUs that a stage has in a pool, over all replicas.", _STAGE_AND_POOL),
    _quantity(
        TENSOR,
        "The TP degree of a stage, or 0 if it has no GPU in the pool. All stages share one degree, "
        "unless `search.per_stage` has `tensor`.",
        _STAGE_AND_POOL,
    ),
)
