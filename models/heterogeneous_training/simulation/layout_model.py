"""Cost model 2: analytical time and memory of a transformer under any parallel layout.

`view.prices` gives the costs of the embedding, of each kind of layer and of the output layer, and
a stage adds up those that it holds. The constraints and lower bounds are those of `layouts`.
"""

import math
from collections.abc import Iterator, Sequence
from itertools import product
from typing import Any

import numpy as np

from planner.models.base.errors import Issue
from planner.models.base.evaluation import CheckedBound, Metric, PlanWarning, Reason, Violation
from planner.models.base.refusals import refused
from planner.models.costs.adapters import trainable_parameters
from planner.models.costs.compute import Device
from planner.models.costs.layout import FSDP, Layout
from planner.models.costs.parts import Memory, ModelCosts
from planner.models.costs.pricing import reserved_bytes, training_flop
from planner.models.costs.samples import mean_length
from planner.models.costs.setting import Setting
from planner.models.costs.state import host_bytes
from planner.models.costs.traffic import boundary_bytes, stage_traffic
from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.costs.network import Place
from planner.models.heterogeneous_training.costs.part_costs import NO_RINGS, total
from planner.models.heterogeneous_training.evaluation.accuracy import (
    accuracy_warnings,
    expected_error,
    time_range,
)
from planner.models.heterogeneous_training.input.fields import Fields, Model
from planner.models.heterogeneous_training.input.machines import Calibration, Cluster
from planner.models.heterogeneous_training.plan import PipelinePlan
from planner.models.heterogeneous_training.proofs.effort import Effort
from planner.models.heterogeneous_training.proofs.layouts.exhaustion import faster_layout
from planner.models.heterogeneous_training.proofs.layouts.table import table_of
from planner.models.heterogeneous_training.proofs.rejections import layout_reasons
from planner.models.heterogeneous_training.search_space.checks import (
    impossible,
    misplaced,
    not_offered,
    unsupported,
)
from planner.models.heterogeneous_training.search_space.families import count_families
from planner.models.heterogeneous_training.simulation.iteration import (
    Iteration,
    StageCosts,
    replica_error,
)
from planner.models.heterogeneous_training.simulation.traffic import StageTraffic
from planner.models.heterogeneous_training.validation.issues import layout_issues
from planner.models.heterogeneous_training.view import View


class LayoutCosts:
    """The `CostModel` that also covers context and expert parallelism, and FSDP."""

    max_families = 1_000_000
    collectives_label = "collectives"
    prices_layouts = True
    may_repeat_cluster = False
    has_blocking_sends = True

    def __init__(self, view: View) -> None:
        self.view = view
        self.limits_reserved_memory = bool(view.given.limits.reserved)
        self.needs_full_pipeline = view.training.framework == "torchtitan"

    @staticmethod
    def input_issues(given: Fields) -> Iterator[Issue]:
        """Yield the validation errors of fields that this cost model cannot handle."""
        return layout_issues(given)

    def constants(self, cluster: Cluster) -> Calibration:
        """Return the calibration constants of a cluster."""
        return cluster.constants(self.view.training.effective_framework)

    def least_layers(self, interleave: int) -> int:
        """Return the fewest layers of the first and the last stage."""
        return max(interleave - 1, 1)  # The embedding or the loss may be a chunk alone.

    def stage(self, iteration: Iteration, index: int) -> StageCosts:
        """Return the time, memory and boundary bytes of a stage, each on its worst cluster."""
        part_costs = self.view.prices
        place = iteration.places[index]
        layout = iteration.layouts[index]
        rings = part_costs.rings(layout, place, iteration.sharing[index])

        def members(layout: Layout) -> list[StageCosts]:
            priced = (
                part_costs.scalar_costs(x.cluster, layout, rings or NO_RINGS) for x in place.parts
            )
            return [self._member_stage(iteration, index, costs) for costs in priced]

        # The predicted memory is that of even routing, which published runs and trials enforce.
        replicas = loaded = members(layout)
        if layout.recipe.effective_expert_load > 1:
            replicas = members(layout.with_recipe(expert_load=1.0))
        fullest = max(replicas, key=lambda x: x.memory)
        return StageCosts(
            forward=np.max([replica.forward for replica in replicas], axis=0).tolist(),
            backward=np.max([replica.backward for replica in replicas], axis=0).tolist(),
            collectives=max(replicas, key=lambda x: x.work).collectives,
            update=max(replica.update for replica in replicas),
            output=replicas[0].output,
            depth=replicas[0].depth,
            state=max(replica.state for replica in replicas),
            activations=max(replica.activations for replica in replicas),
            memory=fullest.memory,
            memory_limit=min(replica.memory_limit for replica in replicas),
            sync=max(replica.sync for replica in replicas) if rings else math.inf,
            ring=part_costs.gradient_ring(place, iteration.sharing[index]),
            breakdown=fullest.breakdown,
            peak_moment=fullest.peak_moment,
            headroom=max(replica.memory for replica in loaded) - fullest.memory,
        )

    def _member_stage(self, iteration: Iteration, index: int, costs: ModelCosts) -> StageCosts:
        """Return the costs of a stage on one of its clusters."""
        stages, depth = len(iteration.places), iteration.depth(index)
        kinds = self.view.prices.kinds.tolist()
        chunks = [
            [costs.layers[kind] for kind in kinds[a:b]] for a, b in iteration.spans[index::stages]
        ]
        activations = depth * max(total(chunk).kept for chunk in chunks)
        if index == 0:
            chunks[0].append(costs.embedding)
            activations += min(depth, iteration.batches) * float(costs.embedding.kept)
        if index == stages - 1:
            chunks[-1].append(costs.output)
            activations += float(costs.output.kept)  # Its backward pass follows at once.
        sums = [total(chunk) for chunk in chunks]
        stage_total = total(sums)
        place = iteration.places[index]
        breakdown = costs.peak or Memory(
            weights=stage_total.state - stage_total.gradients - stage_total.optimizer,
            gradients=stage_total.gradients,
            optimizer=stage_total.optimizer,
            activations=activations,
            logits=stage_total.logits,
            buffers=stage_total.buffers - stage_total.logits + costs.workspace,
        )
        return StageCosts(
            forward=[chunk.forward + float(costs.handoff) for chunk in sums],
            backward=[chunk.backward + float(costs.handoff) for chunk in sums],
            collectives=stage_total.communication,
            update=stage_total.update,
            output=[float(costs.sent)] * len(chunks),
            depth=depth,
            state=stage_total.state,
            activations=activations,
            memory=stage_total.state + activations + stage_total.buffers + float(costs.workspace),
            memory_limit=min(
                self.view.memory_limit(part.cluster, place.tensor) for part in place.parts
            ),
            sync=stage_total.sync + float(costs.sync_latency),
            breakdown=breakdown,
            peak_moment=costs.peak_moment,
        )

    def embedding_exchange(self, places: Sequence[Place]) -> float:
        """Return the seconds that are counted for the all-reduce of a tied embedding."""
        return self.view.prices.embedding_exchange(places)

    def traffic(self, iteration: Iteration, index: int, node_gpus: int) -> StageTraffic:
        """Return the bytes that a GPU of a stage sends, if the stage has `node_gpus` per node."""
        view, layout, layers = self.view, iteration.layouts[index], iteration.layers_of(index)
        pool = iteration.places[index].parts[0].cluster
        device = Device.of(view.clusters[pool].gpu, view.constants[pool])
        links = view.prices.links(pool, NO_RINGS)
        setting = Setting.of(view.prices.sequence, layout, device, links)
        if index == 0:
            layers.append(-1)  # The embedding.
        if index == layout.pipeline - 1:
            layers.append(view.layers)  # The output layer.
        groups = stage_traffic(view.transformer, setting, layers, node_gpus)
        return StageTraffic(groups, boundary_bytes(view.transformer, setting))

    def degree_violations(self, layouts: list[Layout]) -> list[Violation]:
        """Return why no framework can run the degrees of a plan."""
        broken = (x for layout in dict.fromkeys(layouts) for x in impossible(self.view, layout))
        return list({violation.where: violation for violation in broken}.values())

    def stage_errors(
        self, plan: PipelinePlan, index: int, layout: Layout, place: Place
    ) -> Iterator[str | None]:
        """Yield why a stage cannot run on its GPUs; `None` stands for a check that passed."""
        if reason := misplaced(self.view, layout, place):
            yield f"stage {index}: {reason}"
        yield replica_error(plan, index, place)

    def search_violations(self, iteration: Iteration) -> Iterator[Violation]:
        """Yield the sharding and further degrees that `search` or the framework excludes."""
        yield from not_offered(self.view, Degrees.of(iteration.plan))
        yield from unsupported(self.view, iteration.layouts)

    def model_metrics(self) -> dict[str, Metric]:
        """Return the metrics that do not depend on a plan."""
        model = self.view.transformer
        return {
            "parameters": model.parameters,
            "active_parameters": model.active_parameters,
            "trainable_parameters": trainable_parameters(model, self.view.training),
        }

    def plan_metrics(
        self, iteration: Iteration, samples_per_second: float, peak: float
    ) -> dict[str, Metric]:
        """Return MFU and further metrics of a `model`; `peak` is the FLOP/s of the GPUs in use."""
        view, plan = iteration.view, iteration.plan
        gpus = sum(layout.stage_gpus for layout in iteration.layouts)
        reserved = max(
            float(reserved_bytes(stage.memory, view.constants[part.cluster]))
            for stage, place in zip(iteration.stages, iteration.places, strict=True)
            for part in place.parts
        )
        tokens_per_second = samples_per_second * view.sample_tokens
        executed = tokens_per_second * self._token_flop(causal=True)
        return {
            "context": plan.context,
            "expert": plan.expert,
            "expert_tensor": plan.expert_tensor,
            "sharding": plan.effective_sharding,
            "mfu": float(tokens_per_second * self._token_flop(causal=False) / peak),
            "flops_per_gpu": float(executed / gpus),
            "expected_error": expected_error(iteration),
            **(likely.metrics() if (likely := time_range(iteration)) else {}),
            "reserved_memory": reserved,
            "idle_gpus": max(view.gpus - gpus, 0),
            **self._memory_metrics(iteration),
            **self.model_metrics(),
        }

    def _memory_metrics(self, iteration: Iteration) -> dict[str, Metric]:
        """Return the breakdown of `peak_memory`, and the bytes offloaded to the fullest node."""
        view, fullest = self.view, max(iteration.stages, key=lambda stage: stage.memory)
        assert fullest.breakdown is not None
        sizes = {f"memory_{name}": size for name, size in fullest.breakdown._asdict().items()}
        if view.training.offload != "none" or view.training.offload_weights:
            parts = iteration.places[0].parts
            gpus = max(min(x.replicas, view.clusters[x.cluster].gpus_per_node) for x in parts)
            trained = trainable_parameters(view.transformer, view.training)
            routed = view.transformer.routed_parameters
            dense = view.transformer.parameters - routed
            sizes["host_memory"] = gpus * host_bytes(iteration.layouts[0], trained, dense, routed)
        return {name: float(size) for name, size in sizes.items()}

    def unmasked_share(self, model: Model) -> float:
        """Return the share of MFU's FLOP that is not spent on masked attention scores."""
        return self._token_flop(causal=True) / self._token_flop(causal=False)

    def _token_flop(self, *, causal: bool) -> float:
        view = self.view
        frozen = view.training.adapter is not None
        length = mean_length(view.training, view.prices.sequence)
        return training_flop(view.transformer, length, causal=causal, frozen=frozen)

    def warnings(self, iteration: Iteration) -> Iterator[PlanWarning]:
        """Yield what makes the prediction for a plan less accurate."""
        return accuracy_warnings(iteration)

    def count_families(self) -> int:
        """Return the combinations of degrees in the search space, the number of stages aside."""
        return count_families(self.view)

    def further_degrees(self) -> list[dict[str, Any]]:
        """Return all values of the plan fields that `View.families` does not enumerate."""
        ranges = self.view.ranges
        values: dict[str, Sequence[Any]] = {
            "context": ranges.contexts,
            "expert": ranges.experts,
            "expert_tensor": ranges.expert_tensors,
            "loss_chunks": ranges.loss_chunks,
        }
        return [
            dict(zip(values, degrees, strict=True), sharding=sharding, shard_group=group)
            for degrees in product(*values.values())
            for sharding in ranges.shardings
            for group in [None, *(ranges.shard_groups if sharding in FSDP else ())]
        ]

    def work_bound(self) -> float:
        """Return a cheap lower bound for every placement; infinite if there is no plan."""
        table = table_of(self.view)
        return float(table.bounds[table.below(math.inf)].min(initial=math.inf))

    def period_refusal(self, value: float) -> CheckedBound | None:
        """Return why the period bound does not prove `value`, or `None` if it does."""
        if len(table_of(self.view).for_all_placements.open_configurations(value).bound):
            return refused("certificate-value", f"the period bound does not reach {value!r} s")
        return None

    def has_faster(self, value: float, effort: Effort) -> bool:
        """Return whether a contiguous plan takes less than `value`; raises `SpentError`."""
        return faster_layout(self.view, value, effort) is not None

    def infeasibility_reasons(self) -> tuple[Reason, ...]:
        """Return why an instance that is proved infeasible has no plan."""
        return layout_reasons(self.view)
