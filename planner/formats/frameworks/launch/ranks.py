"""What all launch files need of a plan: its ranks and hosts, and what a framework cannot run.

Each export of a training plan starts with a `Launch`. It calls `allow_only` with the features that
its framework has, which refuses any other plan, and then writes its file from the `ranks`.

"Cluster" and "pool" both mean a set of equal nodes. An instance describes its model either by its
shape, or by *profiles*, which are measured times and sizes of its layers.
"""

import functools
import logging
from collections.abc import Iterable, Iterator
from dataclasses import replace
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from planner.formats.frameworks.gpu_support import missing_on
from planner.formats.frameworks.launch.features import Feature, FeatureName, features_of
from planner.formats.frameworks.launch.names import check_word, host_name, with_hosts
from planner.formats.frameworks.launch.run_length import planned_run
from planner.formats.frameworks.launch.stored_model import complete_transformer
from planner.formats.frameworks.megatron.layout import megatron_settings
from planner.formats.frameworks.megatron.model import model_notes
from planner.formats.frameworks.obstacles import Obstacle, ObstacleError, described, other_bytes
from planner.formats.options import Options
from planner.loading.output import write_files
from planner.models.base.errors import CapabilityError
from planner.models.descriptions.deepep import runs_hybridep

if TYPE_CHECKING:
    from planner.models.base.instance import Instance
    from planner.models.costs.layout import Layout
    from planner.models.descriptions.job import Framework
    from planner.models.heterogeneous_training.input.machines import Nic
    from planner.results.result import Result

PROBLEMS = ("heterogeneous_training",)
OPTIONS = {
    "ends": (
        "whether the first and last profiled layers are the embedding and the loss; "
        "required if the profiled layers differ"
    )
}
HOSTS_OPTION = {"hosts": "the hosts of a plan's pools, as in `a100=gpu[01-04] h100=gpu[11-18]`"}
PLACEHOLDERS = "warning: replace each <POOL:NODE>, or give the option hosts='POOL=HOSTS ...'"
GID_OPTION = {
    "gid_index": ("`NCCL_IB_GID_INDEX` for RoCE NICs, needed before NCCL 2.21 (default: not set)")
}

_RENUMBERING = """
# torchrun numbers the ranks node by node, but those of this plan leave a node and return to it.
import os

RANKS_BY_NODE = [
{rows}]
if "GROUP_RANK" in os.environ:  # Another launcher must set RANK by this table.
    ranks_here = RANKS_BY_NODE[int(os.environ["GROUP_RANK"])]
    os.environ["RANK"] = str(ranks_here[int(os.environ["LOCAL_RANK"])])
"""

log = logging.getLogger(__name__)


class Rank(NamedTuple):
    """One GPU of a plan."""

    cluster: str
    host: str
    """A placeholder, `<POOL:NODE>`, if its pool has no `hosts`."""
    gpu: int
    """Its index within the node."""
    stage: int
    replica: int
    """Its data-parallel rank."""
    tensor_rank: int
    context_rank: int
    expert_rank: int
    expert_tensor_rank: int


class Launch:
    """A feasible pipeline plan that is being exported; all refusals are `CapabilityError`.

    Attributes
    ----------
    target
        The export, as the subject of a refusal, such as "A hostfile".
    pools
        The clusters by name, with any host names from the option `hosts`.
    model, sequence
        The model and its sequence length; `None` for an instance with profiles.
    written_model
        The field `model` as the user wrote it: a name or a mapping.
    may_widen
        Whether solving again may search layouts that the stored instance does not list. This
        holds if it has a model, and lists a single layout.
    costs
        The priced iteration, with the layout and the GPUs of each stage.
    run
        The length of the run and the steps between its checkpoints.
    used_clusters, used_pools
        The clusters that the pipeline uses, as indices and as records, in the order of entry.
    """

    def __init__(
        self, result: "Result", instance: "Instance", target: str, options: Options | None = None
    ) -> None:
        from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
        from planner.models.heterogeneous_training.instance import HeterogeneousTraining
        from planner.models.heterogeneous_training.search_space.placements import used_nodes
        from planner.models.heterogeneous_training.simulation.iteration import Iteration

        if not isinstance(result.plan, PipelinePlan) or result.violations:
            raise CapabilityError(
                f"{target} needs a feasible pipeline plan over `clusters`, and the result has none"
            )
        assert isinstance(instance, HeterogeneousTraining)

        self.target = target
        self.plan = result.plan
        self.view = instance.view
        self.written_model = (result.instance.written or result.instance.data).get("model")
        self.model = (
            complete_transformer(instance.model, self.written_model) if instance.model else None
        )
        self.sequence = instance.model.sequence if instance.model else None
        self.may_widen = self.model is not None and instance.search.is_pinned

        self.costs = Iteration(self.view, self.plan, simulate=False)
        self.first_stage = self.plan.stages[0]
        self.stage_count = len(self.plan.stages)
        self.batch = self.costs.layouts[0].global_batch
        self.run = planned_run(result, instance)
        self.used_clusters = self.costs.transports.members
        self.used_pools = [self.view.clusters[index] for index in self.used_clusters]

        # The option `hosts` must name the nodes of each pool up to the last one in use.
        self.pools = {cluster.name: cluster for cluster in self.view.clusters}
        needed_hosts = dict.fromkeys(self.pools, 0)
        for cluster_index, nodes in used_nodes(self.view, self.costs.places).items():
            needed_hosts[self.view.clusters[cluster_index].name] = max(nodes) + 1
        if options:
            self.pools.update(with_hosts(self.pools, needed_hosts, options))

    @property
    def _is_priced_for_framework(self) -> bool:
        """Whether the prediction is for one framework; that of profiles is not."""
        return self.view.costs.prices_layouts

    def refusal(self, what: str, fix: str) -> CapabilityError:
        """Return the error for what the target cannot express."""
        return CapabilityError(f"{self.target} cannot express {what}; {fix}")

    def allow_only(
        self,
        *supported: FeatureName,
        obstacles: Iterable[Obstacle] = (),
        own_limits: Iterable[Feature] = (),
    ) -> None:
        """Refuse a plan that the target cannot express, and name every `--set` that it needs.

        Parameters
        ----------
        supported
            The features that the target supports, of those that `features_of` lists.
        obstacles
            Anything else in this plan that the target cannot express.
        own_limits
            Features that the target lacks, and that `features_of` does not list.
        """
        if self.view.training.uses_trainer and "fine_tuning" not in supported:
            fix = "export `trl`, or solve with another `training.framework`"
            raise self.refusal("a plan for Hugging Face's Trainer", fix)

        unsupported = [feature for feature in features_of(self) if feature.name not in supported]
        unsupported += own_limits
        all_obstacles = [feature.obstacle for feature in unsupported if feature.is_used]
        all_obstacles += obstacles
        if not all_obstacles:
            return

        if self._tolerates(all_obstacles):
            message = "Time and memory will differ from the plan. %s cannot express %s."
            log.warning(message, self.target, described(all_obstacles))
            return
        explanation = described(all_obstacles, self._changes_to_exclude(unsupported))
        raise ObstacleError(f"{self.target} cannot express {explanation}", all_obstacles)

    def _tolerates(self, obstacles: list[Obstacle]) -> bool:
        """Return whether to export the plan with a warning, instead of refusing it."""
        if any(obstacle.is_fatal for obstacle in obstacles):
            return False

        # The job would start, but with another time or memory than predicted. That is accepted if
        # the prediction is not specific to a framework anyway.
        return not self._is_priced_for_framework

    def _changes_to_exclude(self, features: list[Feature]) -> list[str]:
        """Return the `--set` values that keep the solver from choosing any of these features.

        Without them, a user who solves again could get a plan that is refused for a new reason.
        """
        if self.view.training.uses_trainer:  # The search for Trainer never chooses them.
            return []

        changes: list[str] = []
        for feature in features:
            if feature.is_searched:
                changes += feature.obstacle.changes
        return changes

    def broken_rules(self, framework: "Framework", layout: "Layout") -> Iterator[Obstacle]:
        """Yield the rules of a framework that the model breaks in a layout."""
        from planner.models.heterogeneous_training.input.frameworks import broken_rules

        if self.model is None or self.sequence is None:
            return
        in_framework = layout.with_recipe(framework=framework)
        for rule in broken_rules(self.model, self.sequence, in_framework):
            if rule.is_broken:
                what = f"a layout that conflicts with `{rule.field}` ({rule.text})"
                yield Obstacle(what, (f"training.framework={framework}",))

        yield from self._deepep_obstacles(framework, layout)

        # TorchTitan builds a dispatcher only under expert parallelism.
        if self.model.moe_layers and (framework == "megatron" or layout.expert > 1):
            yield from self._hybridep_obstacles()

    def _hybridep_obstacles(self) -> Iterator[Obstacle]:
        """Yield the GPUs on which stock HybridEP does not run."""
        if not self.view.training.uses_stock("hybridep"):
            return

        pools = [
            each for each in self.used_pools if not runs_hybridep(each.gpu.name, each.gpu.link)
        ]
        yield from missing_on(pools, "HybridEP", "training.dispatcher=alltoall")

    def _deepep_obstacles(self, framework: "Framework", layout: "Layout") -> Iterator[Obstacle]:
        """Yield the first pool in which stock DeepEP cannot run the expert groups."""
        from planner.models.heterogeneous_training.input.machines import deepep_requirement

        if not self.view.training.uses_stock("deepep"):
            return

        for pool in self.used_pools:
            if requirement := deepep_requirement(pool, int(layout.expert_gpus), framework):
                what = f"DeepEP in pool {pool.name} (it needs {requirement})"
                yield Obstacle(what, ("training.dispatcher=alltoall",))
                return

    def byte_obstacles(self, gradient_bytes: tuple[int, ...] = (2, 4)) -> Iterator[Obstacle]:
        """Yield an obstacle unless the bytes per parameter are those of mixed precision.

        These are 2 for the weight, one of `gradient_bytes`, and 12 for the float32 optimizer.
        """
        training = self.view.training
        widths = training.parameter_bytes, training.gradient_bytes, training.optimizer_bytes
        if widths in [(2, gradient, 12) for gradient in gradient_bytes]:
            return

        changes = (
            "training.parameter_bytes=2",
            f"training.gradient_bytes={max(gradient_bytes)}",
            "training.optimizer_bytes=12",
        )
        yield Obstacle(other_bytes(*widths), changes, is_fatal=False)

    def framework_notes(self, framework: "Framework") -> list[str]:
        """Return a note if the plan was priced for another framework."""
        priced = self.layout().framework
        if not self._is_priced_for_framework or priced == framework:
            return []
        return [
            f"Time and memory were predicted for `{priced}`; for `{framework}`, solve with "
            f"`--set training.framework={framework}`."
        ]

    def layers_per_chunk(self, options: Options) -> list[int]:
        """Return the transformer layers of each chunk, in the order of the model."""
        counts = [end - start for start, end in self.costs.chunk_ranges]

        # If the profiled layers differ, the first and the last may be the embedding and the loss.
        has_unequal_layers = any(len(profile.layers) > 1 for profile in self.view.profiles.values())
        if has_unequal_layers and "ends" not in options:
            raise options.refuse(
                "ends",
                "embedding and loss may be among the profiled layers",
                "Give `ends=true` if they are the first and the last, else `ends=false`.",
            )
        if options.flag("ends"):
            if self.view.model or self.view.layers < 3:
                raise options.refuse(
                    "ends",
                    "there are no profiled layers between embedding and loss",
                    "Leave it out.",
                )
            counts[0] -= 1
            counts[-1] -= 1
        return counts

    def ranks(self) -> Iterator[Rank]:
        """Yield the GPUs in Megatron's order: by stage, replica, context and tensor rank."""
        plan = self.plan
        node_of_host: dict[str, tuple[int, int]] = {}

        @functools.cache
        def host_of(cluster_index: int, node: int) -> str:
            pool = self.pools[self.view.clusters[cluster_index].name]
            host = host_name(pool, cluster_index, node)
            first_with_name = node_of_host.setdefault(host.lower(), (cluster_index, node))
            if first_with_name != (cluster_index, node):
                field = f"clusters[{cluster_index}].hosts"
                fix = f"give each its own name in `{field}` or the option `hosts`"
                raise self.refusal(f"two nodes called `{host}`", fix)
            return host

        for stage, place in enumerate(self.costs.places):
            # A stage has one part in each of its clusters, whose GPUs are numbered node by node.
            tensor = place.tensor
            gpus = (
                (part.cluster, gpu)
                for part in place.parts
                for gpu in self.view.network.gpus(place, part).tolist()
            )
            for stage_rank, (cluster_index, gpu) in enumerate(gpus):
                cluster = self.view.clusters[cluster_index]
                node, gpu_in_node = divmod(gpu, cluster.gpus_per_node)

                # With 2 tensor and 2 context ranks, a stage's rank 6 is replica 1, context rank 1
                # and tensor rank 0. The experts divide the same GPUs in their own way.
                yield Rank(
                    cluster=cluster.name,
                    host=host_of(cluster_index, node),
                    gpu=gpu_in_node,
                    stage=stage,
                    replica=stage_rank // (tensor * plan.context),
                    tensor_rank=stage_rank % tensor,
                    context_rank=stage_rank // tensor % plan.context,
                    expert_rank=stage_rank // plan.expert_tensor % plan.expert,
                    expert_tensor_rank=stage_rank % plan.expert_tensor,
                )

    def check_cluster_names(self) -> None:
        """Refuse the names of the plan's clusters unless they can stand in a shell command."""
        for index in self.used_clusters:
            check_word(self.view.clusters[index].name, f"`clusters[{index}].name`")

    def check_networks(self) -> None:
        """Refuse a plan that is priced on networks that unmodified NCCL cannot give it."""
        for what, fix in self.costs.transports.conflicts():
            raise self.refusal(what, fix)

    def ranks_by_node(self, *, allow_scattered: bool = False) -> list[list[Rank]]:
        """Return the ranks of each node, which must be consecutive unless `renumbering` runs."""
        runs = [list(ranks) for _, ranks in groupby(self.ranks(), lambda rank: rank.host)]
        hosts = {run[0].host for run in runs}
        if len(runs) == len(hosts):  # No host appears twice, so each run is a whole node.
            return runs
        if not allow_scattered:
            # The setting `consecutive_ranks` needs a `model`. With profiles, rule out the cause
            # instead, which is a stage that spans several clusters.
            field = "consecutive_ranks=true" if self.model else "mixed_stages=false"
            raise self.refusal(
                "a node whose ranks are not consecutive",
                f"start each rank by `rank-table`, or solve with `--set search.{field}`",
            )

        # Collect the ranks by host, and keep the nodes of a pool together.
        pools: dict[str, dict[str, list[Rank]]] = {}
        for rank in self.ranks():
            pools.setdefault(rank.cluster, {}).setdefault(rank.host, []).append(rank)
        return [node for pool in pools.values() for node in pool.values()]

    def renumbering(self) -> str:
        """Return Python source that gives torchrun's processes their ranks, if they need it."""
        from planner.models.heterogeneous_training.search_space.placements import (
            has_consecutive_ranks,
        )

        if has_consecutive_ranks(self.view, self.costs.places):
            return ""
        numbers = {rank: number for number, rank in enumerate(self.ranks())}
        rows = (
            [numbers[rank] for rank in node] for node in self.ranks_by_node(allow_scattered=True)
        )
        return _RENUMBERING.format(rows="".join(f"    {row},\n" for row in rows))

    def nic(self, cluster: int, *, joining: tuple[int, ...]) -> "Nic | None":
        """Return a cluster's NICs on the fabric that joins some clusters, if one does."""
        hop = self.view.network.fastest_hop(joining)
        return self.view.network.nics[cluster][hop.fabric] if hop else None

    def layout(self) -> "Layout":
        """Return the layout of the first stage, as it was priced, less what has no effect."""
        layout = self.costs.layouts[0]
        if layout.replicas == 1 and layout.zero_stage > 1 and layout.framework != "torchtitan":
            layout = replace(layout, sharding="optimizer")  # FSDP has nothing to divide.
        if all(stage.tensor == 1 for stage in self.plan.stages):
            layout = layout.with_recipe(sequence_parallel=False)  # It needs tensor groups.
        return layout

    def log_notes(self, *usage: str) -> None:
        """Say what the model's arguments assume, and how to start a fork of Megatron-LM."""
        notes = model_notes(self.model) if self.model else ["Add the model that was profiled."]
        for note in (*notes, *self.framework_notes("megatron"), *self.run.notes(), *usage):
            log.warning("%s", note)

    def megatron_settings(self, layers: int, layout: "Layout | None" = None) -> dict[str, object]:
        """Return the arguments that forks of Megatron-LM share; those of the model are left out."""
        settings = megatron_settings(
            layout or self.layout(),
            layers=layers,
            sequence=self.sequence,
            is_untied=self.model is not None and not self.model.tied,
            with_precision=True,
        )
        # The prediction assumes 16-bit matrix multiplications, even for weights stored in 32 bits.
        if not self.in_fp16:
            return settings | {"bf16": True}

        # Unlike `--bf16`, `--fp16` keeps gradients in 16 bits by default.
        has_wide_gradients = not settings.pop("grad_reduce_in_bf16", False)
        settings.pop("bf16", None)
        return settings | {"fp16": True, "accumulate_allreduce_grads_in_fp32": has_wide_gradients}

    @property
    def in_fp16(self) -> bool:
        """Whether a GPU of the plan lacks bf16."""
        from planner.models.heterogeneous_training.input.machines import needs_fp16

        return needs_fp16(self.used_pools)


def save(path: Path, text: str, **beside: str) -> list[Path]:
    """Write a file, and others beside it: for `a.yaml`, `json=...` writes `a.yaml.json`."""
    files = {path: text}
    for ending, content in beside.items():
        files[path.with_name(f"{path.name}.{ending}")] = content
    return write_files(files)
