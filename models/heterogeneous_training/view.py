"""The resolved form of a pipeline instance: search space, memory limits, network and cost model.

A `View` fills in the defaults of an instance, and caches what is derived from it. Evaluator, bounds
and searches all read the instance through it. Clusters are referred to by their index.

An instance has either `profiles` of measured layers, or a `model` whose costs are predicted.

`BaseView` provides the instance (`given`) with its sections `model`, `training` and `search`, the
`network`, each cluster's calibration `constants`, and in `costs` the rules of the cost model.
"""

import functools
import itertools
import math
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.costs.layout import Layout, Sharding, Values
from planner.models.costs.memory import state_bytes
from planner.models.costs.pricing import allocatable_bytes
from planner.models.costs.samples import mean_length
from planner.models.heterogeneous_training.costs.base_view import BaseView
from planner.models.heterogeneous_training.costs.constraints.stage_limits import (
    PipelineRules,
)
from planner.models.heterogeneous_training.costs.layers import (
    LayerCosts,
    measured_costs,
)
from planner.models.heterogeneous_training.costs.measured.corrections import Corrections, at_speeds
from planner.models.heterogeneous_training.costs.network import Send
from planner.models.heterogeneous_training.costs.part_costs import PartCostModel
from planner.models.heterogeneous_training.costs.places import Place
from planner.models.heterogeneous_training.costs.search_defaults import (
    default_data_degrees,
    default_micro_batches,
    default_recomputes,
    default_stage_counts,
    default_tensors,
)
from planner.models.heterogeneous_training.costs.search_ranges import Ranges
from planner.models.heterogeneous_training.costs.shared_nics import SharedNics
from planner.models.heterogeneous_training.costs.shared_rings import SharedRings
from planner.models.heterogeneous_training.input.fields import RECOMPUTE, Fields, Recompute
from planner.models.heterogeneous_training.input.pipeline_plan import Host, PipelinePlan, Stage

_ROUNDING = 1e-12
"""Relative tolerance of a memory limit."""
_SAILOR_RESERVE, _SAILOR_RESERVE_WITH_TP = 2e9, 3e9
"""Bytes of a GPU that Sailor keeps for the framework, without and with tensor parallelism."""


class Configuration(NamedTuple):
    """What all stages of a plan share; each takes one of `tensors` and one of `recomputes`."""

    tensors: tuple[int, ...]
    data: int
    micro_batch: int
    interleave: int
    recomputes: tuple[Recompute, ...]
    sharded: bool
    """Whether the optimizer state is sharded over the replicas (ZeRO-1)."""
    stages: int = 0
    """The number of stages; 0 leaves it open."""

    def __str__(self) -> str:
        return (
            f"TP {'/'.join(map(str, self.tensors))}, PP {self.stages}, DP {self.data}, "
            f"micro-batch {self.micro_batch}, interleave {self.interleave}, "
            f"recompute {'/'.join(self.recomputes)}"
        )

    def plan(self, stages: Iterable[Stage], **further: Any) -> PipelinePlan:
        """Return the plan with these stages, and with any `further` fields."""
        return PipelinePlan(
            data=self.data,
            micro_batch=self.micro_batch,
            interleave=self.interleave,
            sharded_optimizer=self.sharded,
            stages=tuple(stages),
            **further,
        )


class View(BaseView):
    """An instance with its defaults resolved, and with caches for its costs."""

    def __init__(self, given: Fields, rules: PipelineRules | None = None) -> None:
        super().__init__(given)
        self.rules = rules
        """The `constraints` that searches and proofs obey; only a ruled instance has them."""
        given = self.given  # The base class has removed the nodes that the user excludes.

        self.profiles = {
            (profile.gpu, profile.tensor, profile.micro_batch): profile
            for profile in given.profiles
        }
        if self.model:
            self.layers = self.model.layers
        else:
            self.layers = sum(layer.count for layer in given.profiles[0].layers)

        self.corrections = Corrections(self)
        """What the measured runs of the instance say about times, speeds and memory."""
        self.clusters = at_speeds(given.clusters, self.corrections.speeds)
        self.memory = [
            min(self.memory_limits(index).values()) for index in range(len(self.clusters))
        ]
        """The bytes that a plan may allocate on a GPU of each cluster."""

        self.sailor_fits: dict[tuple[int, int, int, int], tuple[float, ...]] = {}
        """The bandwidth curves of Sailor, a published planner. If there are any, its closed formula
        replaces the simulation. A key is the sending cluster, its number of senders, and the same
        two for the receiving side."""
        for fit in given.sailor_network:
            key = self.index[fit.sender], fit.senders, self.index[fit.receiver], fit.receivers
            self.sailor_fits[key] = fit.coefficients

        # The search space in ascending order: the values that `search` lists, or else the defaults.
        search = self.search
        self.tensors = sorted(set(search.tensor or default_tensors(self)))
        self.micro_batches = sorted(set(search.micro_batch or default_micro_batches(self)))
        self.stage_counts = sorted(set(search.pipeline or default_stage_counts(self)))
        self.interleaves = sorted(set(search.interleave))
        self.data_degrees = sorted(set(search.data or default_data_degrees(self)))
        recomputes = search.recompute or default_recomputes(self)
        self.recomputes = [each for each in RECOMPUTE if each in recomputes]

        is_sharded_by_default = self.model is not None
        self.shardings = sorted(set(search.sharded_optimizer or [is_sharded_by_default]))
        """The allowed values of `Configuration.sharded`, which says whether ZeRO-1 is used."""

        self.may_mix = search.mixed_stages is not False
        """Whether one stage may have replicas in several clusters."""

        self._costs: dict[tuple[int, int, int, str], LayerCosts] = {}
        self._state_bytes: dict[tuple[int, bool], float] = {}
        self.table: Any = None
        """A cache that `proofs.layouts.table.table_of` fills."""
        self.best_alone: dict[frozenset[int], tuple[PipelinePlan, float]] = {}
        """The best plan found on some of the clusters alone, and its seconds."""

    # The job

    @property
    def sample_tokens(self) -> int:
        """Mean tokens of one of the `global_batch` samples of a `model`, without padding."""
        assert self.model is not None
        return self.training.sequences_per_sample * mean_length(self.training, self.model.sequence)

    @property
    def run_tokens(self) -> float | None:
        """Tokens of the whole run, if its length is known."""
        job = self.training
        if job.tokens or self.model is None:
            return job.tokens
        if job.steps:
            return job.steps * job.global_batch * self.sample_tokens

        # With packing, `samples` counts the short samples before they are packed into sequences.
        length = job.mean_sequence if job.packing else self.sample_tokens
        if job.samples and length:
            return job.samples * job.epochs * length
        return None

    def with_fields(self, **changes: Any) -> "View":
        """Return the view of the instance with some fields replaced."""
        return View(self.given.model_copy(update=changes))

    @functools.cached_property
    def uncorrected(self) -> "View":
        """The view that gives plain predictions, with which measured times are compared.

        It has no measurements and none of the two safety margins: that on the time of
        Megatron-FSDP, and the imbalance of the experts' load that a solve has chosen to allow for.
        """
        margins = {"megatron_fsdp_margin": 0.0, "chosen_expert_load": None}
        training = self.training.model_copy(update=margins)
        return self.with_fields(measurements=(), training=training)

    # Memory

    def memory_limits(self, index: int) -> dict[str, float]:
        """Return each limit on the bytes of a cluster's GPUs, by the input field that sets it."""
        capacity = self.clusters[index].gpu.memory
        limits = {"limits.memory_share": capacity * self.given.limits.memory_share}
        if self.costs.limits_reserved_memory:
            allocated = float(allocatable_bytes(capacity, self.constants[index]))
            # PyTorch reserves more than it allocates, and the driver takes a fixed amount too.
            # On a tiny, made-up GPU nothing would be left, so this limit is then ignored.
            if allocated > 0:
                limits["limits.reserved"] = allocated

        # Measured runs that ran out of memory give a limit too, as a share of the capacity. That
        # share is infinite if there are no such runs.
        return limits | {"measurements": capacity * self.corrections.common_share}

    def cache_allowance(self, index: int, cache: Values) -> Values:
        """Return the bytes by which a `ModelCosts.cache` lowers a cluster's memory limit."""
        if "limits.reserved" not in self.memory_limits(index):
            return 0.0
        capacity = self.clusters[index].gpu.memory
        allocatable = allocatable_bytes(capacity, self.constants[index], cache)
        return np.maximum(self.memory[index] - allocatable, 0.0)

    def memory_limit(self, index: int, tensor: int) -> float:
        """Return the bytes that a stage may use on a GPU, with a tolerance for rounding."""
        limit = self.memory[index] * (1 + _ROUNDING)
        if self.sailor_fits:
            limit -= _SAILOR_RESERVE if tensor == 1 else _SAILOR_RESERVE_WITH_TP
        return limit

    def binding_memory_limit(self, place: Place, limit: float) -> str:
        """Return the field that limits the memory of a stage to `limit` bytes."""
        tightest_cluster = min((part.cluster for part in place.parts), key=self.memory.__getitem__)
        # Only a run that ran out of memory can put a stage's limit below that of its GPUs.
        if limit < self.memory_limit(tightest_cluster, place.tensor):
            return "measurements"

        bytes_by_field = self.memory_limits(tightest_cluster)
        return min(bytes_by_field, key=bytes_by_field.__getitem__)

    def state_bytes(self, data: int, sharded: bool) -> float:
        """Return the bytes of weight, gradient and optimizer state per parameter of a GPU."""
        key = data, sharded
        if key not in self._state_bytes:
            sharding: Sharding = "optimizer" if sharded else "none"
            layout = Layout(recipe=self.training, data=data, sharding=sharding)
            self._state_bytes[key] = state_bytes(layout)
        return self._state_bytes[key]

    # The costs of layers and transfers

    @functools.cached_property
    def prices(self) -> PartCostModel:
        """What the parts of the `model` cost."""
        return PartCostModel(self, self.sends, self.cache_allowance)

    def layer_costs(
        self, index: int, tensor: int, micro_batch: int, recompute: Recompute
    ) -> LayerCosts:
        """Return the profiled layers' costs on a cluster; `cannot_run` must have no objection."""
        key = index, tensor, micro_batch, recompute
        if key not in self._costs:
            cluster = self.clusters[index]
            # A profile of the cluster itself takes precedence over one of its type of GPU.
            profile = self.profiles.get((cluster.name, tensor, micro_batch))
            layers = measured_costs(
                profile or self.profiles[cluster.gpu.name, tensor, micro_batch], recompute
            )
            self._costs[key] = layers.at_speed(cluster.speed)
        return self._costs[key]

    def blocks_sends(self, interleave: int) -> bool:
        """Return whether a stage waits for each of its sends and receives to end.

        Plain 1F1B does so in today's frameworks.
        """
        # Neither the interleaved schedule nor Sailor's formula is modelled with blocking sends.
        if interleave != 1 or self.sailor_fits:
            return False
        if self.search.extra_warmup:
            return False  # Extra warm-up passes hide transfers, so they imply non-blocking sends.
        return self.costs.has_blocking_sends

    @functools.cached_property
    def shared_rings(self) -> SharedRings:
        """The contention between the gradient rings of different stages."""
        return SharedRings(self.network, self.clusters, counts_nics=self.costs.prices_layouts)

    @functools.cached_property
    def _shared_nics(self) -> SharedNics:
        return SharedNics(self.network, self.clusters)

    def sends(self, places: Sequence[Place], interleave: int) -> list[Send | None]:
        """Return the boundary after each stage; with interleaving the last leads to the first."""
        if self.costs.prices_layouts:  # The sends then compete for NICs and uplinks.
            is_blocking = self.blocks_sends(interleave)
            return self._shared_nics.sends(places, interleave, is_blocking=is_blocking)
        return self.network.sends(places, interleave)

    # The GPUs that a plan can have

    @functools.cached_property
    def supplies(self) -> list[list[int]]:
        """The GPUs of each cluster that a contiguous placement fills: all, then any quotas."""
        gpus = [cluster.gpus for cluster in self.clusters]
        if self.rules is None or (self.rules.quotas >= gpus).all():
            return [gpus]
        return [gpus, np.minimum(gpus, self.rules.quotas).astype(int).tolist()]

    @functools.cached_property
    def usable(self) -> list[int]:
        """The GPUs of each cluster that one plan can have: without NICs, one NVLink domain."""
        within_quotas = zip(self.supplies[-1], self.clusters, self.network.nics, strict=True)
        return [
            gpus if nics else min(gpus, cluster.gpus_per_domain)
            for gpus, cluster, nics in within_quotas
        ]

    @functools.cached_property
    def islands(self) -> list[set[int]]:
        """The connected components of the clusters; a plan lies in one of them."""
        components: list[set[int]] = []
        for index in self.nonempty_clusters:
            # Merge the cluster with all components to which it has a network path.
            reached = [
                component
                for component in components
                if any(self.network.fastest_hop((index, other)) for other in component)
            ]
            components = [component for component in components if component not in reached]
            components.append({index}.union(*reached))
        return components

    @functools.cached_property
    def most_gpus(self) -> int:
        """The most GPUs that one plan can have."""
        # If every cluster must be used but they are not all connected, there is no plan.
        if self.search.every_cluster and len(self.islands) > 1:
            return 0
        return max(
            (sum(self.usable[index] for index in island) for island in self.islands), default=0
        )

    def hosts(self, place: Place, context: int = 1) -> tuple[Host, ...]:
        """Return the GPUs of a stage as a plan names them; `context` ranks form one replica."""
        return tuple(
            Host(cluster=self.clusters[index].name, first_gpu=first, replicas=replicas // context)
            for index, first, replicas in place.parts
        )

    # Configurations, and which of them can run

    @functools.cached_property
    def ranges(self) -> Ranges:
        """The search space of CP, EP and FSDP, which only a `model` has."""
        return Ranges(self, self.tensors, self.shardings)

    def _family_choices(self) -> list[list[Any]]:
        """Return the values of each field of a `Configuration`, apart from `stages`."""

        def choices(name: str, values: list[Any]) -> list[tuple[Any, ...]]:
            """Return all values as one choice if the stages may differ, and else each alone."""
            return [tuple(values)] if name in self.search.per_stage else [(x,) for x in values]

        return [
            choices("tensor", self.tensors),
            self.data_degrees,
            self.micro_batches,
            self.interleaves,
            choices("recompute", self.recomputes),
            self.shardings,
        ]

    @property
    def combinations(self) -> int:
        """Number of `families`."""
        return math.prod(map(len, self._family_choices()))

    def families(self) -> Iterator[Configuration]:
        """Yield every *family*: a configuration whose number of stages is left open."""
        return itertools.starmap(Configuration, itertools.product(*self._family_choices()))

    def batches[IntOrArray: (int, IntArray)](
        self, data: IntOrArray, micro_batch: IntOrArray
    ) -> IntOrArray:
        """Return the micro-batches of one pipeline in an iteration, for one layout or many."""
        return -(-self.training.global_batch // (data * micro_batch))  # Rounds up.

    def indivisible(self, data: int, micro_batch: int, interleave: int, stages: int) -> str | None:
        """Return why these degrees do not divide the batch or the layers, or `None`."""
        if not self.training.pad and self.training.global_batch % (data * micro_batch):
            return "DP x micro-batch size does not divide the global batch"
        if self._fewest_layers(stages, interleave) > self.layers:
            return "there are fewer layers than stages times chunks"

        if interleave > 1 and (stages == 1 or self.batches(data, micro_batch) % stages):
            return "interleaving needs PP above 1, and PP must divide the number of micro-batches"
        if self.costs.needs_full_pipeline and self.batches(data, micro_batch) < stages:
            return "TorchTitan needs at least as many micro-batches as stages"
        return None

    def _fewest_layers(self, stages: int, interleave: int) -> int:
        """Return the layers that a pipeline needs, if each stage has `interleave` chunks.

        A chunk needs a layer, unless the cost model lets the embedding or the loss fill it alone.
        Then 4 stages of 2 chunks need 6 layers instead of 8.
        """
        layers_of_end_stage = self.costs.least_layers(interleave)
        saved_at_each_end = interleave - layers_of_end_stage
        return stages * interleave - 2 * saved_at_each_end

    def _fits_nodes(self, index: int, tensor: int) -> bool:
        """Return whether TP groups align with a cluster's domains, the GPUs that NVLink joins."""
        domain_gpus = self.clusters[index].gpus_per_domain
        if domain_gpus % tensor == 0:
            return True

        # Otherwise a group must consist of whole domains, which need a network between them.
        return tensor % domain_gpus == 0 and self.network.fastest_hop((index,)) is not None

    def cannot_run(self, index: int, tensor: int, micro_batch: int) -> str | None:
        """Return why a cluster cannot run profiles of this TP and micro-batch size, or `None`."""
        cluster = self.clusters[index]
        if not self._fits_nodes(index, tensor):
            return f"TP groups of {tensor} do not fit evenly into the nodes of {cluster.name}"

        names = (cluster.name, cluster.gpu.name)
        if any((name, tensor, micro_batch) in self.profiles for name in names):
            return None
        return f"{cluster.name} has no profile for TP {tensor}, micro-batch {micro_batch}"
