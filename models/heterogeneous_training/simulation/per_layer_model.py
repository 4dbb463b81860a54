"""The per-layer cost model: a stage costs the sum of its layers, on its slowest replica.

The layers are measured (`profiles`), or predicted for a dense transformer (cost model 1). A stage
holds the model state of its layers, and their activations for each micro-batch in flight.
"""

import math
from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.errors import Issue
from planner.models.base.evaluation import CheckedBound, Metric, PlanWarning, Reason, Violation
from planner.models.base.refusals import refused
from planner.models.costs.compute import layer_flop
from planner.models.costs.layout import FSDP, Layout
from planner.models.costs.tensors import shape_of
from planner.models.costs.traffic import state_traffic
from planner.models.heterogeneous_training.costs.layers import model_flops, worst_case
from planner.models.heterogeneous_training.costs.network import Place, exposed_sync
from planner.models.heterogeneous_training.evaluation.warnings import window_warnings
from planner.models.heterogeneous_training.input.fields import Fields, Model
from planner.models.heterogeneous_training.input.machines import Calibration, Cluster
from planner.models.heterogeneous_training.plan import PipelinePlan
from planner.models.heterogeneous_training.proofs.effort import Effort
from planner.models.heterogeneous_training.proofs.profiles.contiguous.branch_and_bound import (
    has_faster_contiguous,
)
from planner.models.heterogeneous_training.proofs.profiles.work_bound import least_work_bound
from planner.models.heterogeneous_training.proofs.rejections import per_layer_reasons
from planner.models.heterogeneous_training.simulation import sailor
from planner.models.heterogeneous_training.simulation.iteration import (
    Iteration,
    StageCosts,
    replica_error,
)
from planner.models.heterogeneous_training.simulation.traffic import StageTraffic
from planner.models.heterogeneous_training.validation.issues import per_layer_issues
from planner.models.heterogeneous_training.view import View


class PerLayerCosts:
    """The `CostModel` with tensor, pipeline and data parallelism, and ZeRO-1."""

    max_families = 100_000
    collectives_label = "TP collectives"
    prices_layouts = False
    may_repeat_cluster = True
    limits_reserved_memory = False
    needs_full_pipeline = False

    def __init__(self, view: View) -> None:
        self.view = view
        self.has_blocking_sends = view.training.framework == "megatron"

    @staticmethod
    def input_issues(given: Fields) -> Iterator[Issue]:
        """Yield the validation errors of fields that this cost model cannot handle."""
        return per_layer_issues(given)

    def constants(self, cluster: Cluster) -> Calibration:
        """Return the calibration constants of a cluster."""
        if cluster.calibration is not None or self.view.model is None:
            return cluster.calibration or Calibration()
        return cluster.default_calibration()

    def least_layers(self, interleave: int) -> int:
        """Return the fewest layers of the first and the last stage."""
        return interleave

    def stage(self, iteration: Iteration, index: int) -> StageCosts:
        """Return the time, memory and boundary bytes of a stage."""
        view, plan, place = self.view, iteration.plan, iteration.places[index]
        stages, sharded = len(plan.stages), plan.effective_sharding != "none"
        spans, depth = iteration.spans[index::stages], iteration.depth(index)
        replicas = iteration.replica_costs(index)
        layers = worst_case(replicas)

        def chunks(values: FloatArray) -> list[float]:
            return [math.fsum(values[start:end].tolist()) for start, end in spans]

        def slowest(per_replica: Iterator[FloatArray]) -> float:
            return max(float(np.sum(chunks(values))) for values in per_replica)

        # Each pass waits for its slowest replica; Sailor takes both passes from the same one.
        if view.sailor_fits:
            replicas = [max(replicas, key=lambda x: sum(chunks(x.forward) + chunks(x.backward)))]
        parameters = sum(chunks(layers.parameters)) - (float(layers.tied) if stages == 1 else 0)
        state = parameters * view.state_bytes(plan.data, sharded)
        activations = depth * max(chunks(layers.kept))
        costs = StageCosts(
            forward=np.max([chunks(replica.forward) for replica in replicas], axis=0).tolist(),
            backward=np.max([chunks(replica.backward) for replica in replicas], axis=0).tolist(),
            collectives=slowest(replica.collectives for replica in replicas),
            update=slowest(replica.update for replica in replicas) / (plan.data if sharded else 1),
            output=[float(layers.output[end - 1]) for _, end in spans],
            depth=depth,
            state=state,
            activations=activations,
            memory=state + activations + sum(chunks(layers.logits)) + float(layers.workspace),
            memory_limit=min(view.memory_limit(part.cluster, place.tensor) for part in place.parts),
        )
        if view.sailor_fits:
            start, end = spans[0]
            costs.sync = float(sailor.sync(view, place, start, end))
            costs.update = float(layers.update[start])  # Sailor counts the first layer alone.
            return costs
        forward_time = slowest(replica.forward for replica in replicas)
        overlap_window = slowest(replica.window for replica in replicas)
        overlap = plan.stages[index].layers, forward_time, overlap_window
        for ring in view.network.rings(place, iteration.sharing[index]):
            sync = float(exposed_sync(view.training, sharded, ring, parameters, *overlap))
            if sync < costs.sync:
                costs.sync, costs.ring = sync, ring
        return costs

    def embedding_exchange(self, places: Sequence[Place]) -> float:
        """Return the seconds that are counted for the all-reduce of a tied embedding."""
        return 0.0

    def traffic(self, iteration: Iteration, index: int, node_gpus: int) -> StageTraffic:
        """Return the bytes that a GPU of a stage sends, if the stage has `node_gpus` per node."""
        layout = iteration.layouts[index]
        costs = worst_case(iteration.replica_costs(index))
        parameters = costs.parameters[iteration.layers_of(index)].sum()
        if layout.pipeline == 1:
            parameters -= costs.tied
        output = max(iteration.stages[index].output) / layout.sequence_split
        return StageTraffic(state_traffic(layout, {"layer": parameters}), output)

    def degree_violations(self, layouts: list[Layout]) -> list[Violation]:
        """Return why no framework can run the degrees of a plan."""
        return []

    def stage_errors(
        self, plan: PipelinePlan, index: int, layout: Layout, place: Place
    ) -> Iterator[str | None]:
        """Yield why a stage cannot run on its GPUs; `None` stands for a check that passed."""
        degrees = plan.context, plan.expert, plan.expert_tensor, plan.shard_group or 1
        if plan.sharding in FSDP or max(degrees) > 1:
            yield "context and expert parallelism and FSDP need a `model`, and cost model 2"
        for part in place.parts:
            yield self.view.cannot_run(part.cluster, place.tensor, plan.micro_batch)
        yield replica_error(plan, index, place)
        if any(part.first % place.tensor for part in place.parts):
            yield f"stage {index} does not begin at a multiple of its TP degree"

    def search_violations(self, iteration: Iteration) -> Iterator[Violation]:
        """Yield the sharding and further degrees that `search` or the framework excludes."""
        if (is_sharded := iteration.plan.effective_sharding != "none") not in self.view.shardings:
            where = f"{is_sharded} is not allowed by `search`"
            yield Violation(
                code="outside-search", constraint="search.sharded_optimizer", where=where
            )

    def model_metrics(self) -> dict[str, Metric]:
        """Return the metrics that do not depend on a plan."""
        return {}

    def plan_metrics(
        self, iteration: Iteration, samples_per_second: float, peak: float
    ) -> dict[str, Metric]:
        """Return MFU and further metrics of a `model`; `peak` is the FLOP/s of the GPUs in use."""
        assert self.view.model is not None
        return {"mfu": samples_per_second * model_flops(self.view.model) / peak}

    def unmasked_share(self, model: Model) -> float:
        """Return the share of MFU's FLOP that is not spent on masked attention scores."""
        scores = layer_flop(shape_of(model), model.sequence).core
        return float(1 - 3 * model.layers * model.sequence * scores / model_flops(model))

    def warnings(self, iteration: Iteration) -> Iterator[PlanWarning]:
        """Yield what makes the prediction for a plan less accurate."""
        return window_warnings(self.view)

    def count_families(self) -> int:
        """Return the combinations of degrees in the search space, the number of stages aside."""
        return self.view.combinations

    def further_degrees(self) -> list[dict[str, Any]]:
        """Return all values of the plan fields that `View.families` does not enumerate."""
        return [{}]

    def work_bound(self) -> float:
        """Return a cheap lower bound for every placement; infinite if there is no plan."""
        return least_work_bound(self.view)

    def period_refusal(self, value: float) -> CheckedBound | None:
        """Return why the period bound does not prove `value`, or `None` if it does."""
        return refused("certificate-kind", "it needs a `model` under cost model 2")

    def has_faster(self, value: float, effort: Effort) -> bool:
        """Return whether a contiguous plan takes less than `value`; raises `SpentError`."""
        return has_faster_contiguous(self.view, value, effort)

    def infeasibility_reasons(self) -> tuple[Reason, ...]:
        """Return why an instance that is proved infeasible has no plan."""
        return per_layer_reasons(self.view)
