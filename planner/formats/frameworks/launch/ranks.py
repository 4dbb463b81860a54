"""What all launch files need of a plan: its ranks and hosts, and what a framework cannot run."""

import logging
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from planner.formats.frameworks.launch.features import Feature, FeatureName, features_of
from planner.formats.frameworks.launch.names import check_word, host_name, with_hosts
from planner.formats.frameworks.megatron.layout import megatron_settings
from planner.formats.frameworks.megatron.model import model_notes
from planner.formats.frameworks.obstacles import USUAL_BYTES, Obstacle, described, other_bytes
from planner.formats.options import Options
from planner.loading.output import write_files
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.models.base.instance import Instance
    from planner.models.costs.layout import Layout
    from planner.models.descriptions.job import Framework
    from planner.models.descriptions.transformer import Transformer
    from planner.models.heterogeneous_training.input.fields import Model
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
PLACEHOLDERS = "warning: replace each <POOL:NODE>, or give --option hosts='POOL=HOSTS ...'"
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
    stage: int
    replica: int
    """Its data-parallel rank."""
    tensor_rank: int
    context_rank: int
    expert_rank: int
    expert_tensor_rank: int


class Launch:
    """A pipeline within its limits, for a `target`; all refusals are `CapabilityError`."""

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
        self.target, self.plan, self.view = target, result.plan, instance.view
        self.pools = {cluster.name: cluster for cluster in self.view.clusters}
        self.written_model = (result.instance.written or result.instance.data).get("model")
        self.model = _transformer(instance.model, self.written_model) if instance.model else None
        self.sequence = instance.model.sequence if instance.model else None
        # An instance of cost model 1 that is solved again from its file gets the wider defaults.
        # So does an older result of `train`, which has a pinned search.
        self.may_widen = self.model is not None and (
            instance.search.is_pinned or not self.view.costs.prices_layouts
        )
        self.costs = Iteration(self.view, self.plan, simulate=False)
        self.first, self.stages = self.plan.stages[0], len(self.plan.stages)
        self.batch = self.costs.layouts[0].global_batch
        self.members = self.costs.transports.members
        used = dict.fromkeys(self.pools, 0)
        for at, nodes in used_nodes(self.view, self.costs.places).items():
            used[self.view.clusters[at].name] = max(nodes) + 1
        self.pools.update(with_hosts(self.pools, used, options) if options else ())

    def refusal(self, what: str, fix: str) -> CapabilityError:
        """Return the error for what the target cannot express."""
        return CapabilityError(f"{self.target} cannot express {what}; {fix}")

    def allow_only(
        self, *names: FeatureName, obstacles: Iterable[Obstacle] = (), own: Iterable[Feature] = ()
    ) -> None:
        """Refuse a plan with other features than these, with `own` ones, or with obstacles.

        The error names every `--set` that the target needs, also against features that only the
        next plan might have. What changes only time or memory is a warning for profiles and for
        results of cost model 1, which have always been exported.
        """
        if self.view.training.uses_trainer and "fine_tuning" not in names:
            fix = "export `trl`, or solve with another `training.framework`"
            raise self.refusal("a plan for Hugging Face's Trainer", fix)
        lacking = [each for each in features_of(self) if each.name not in names] + list(own)
        found = [*(each.obstacle for each in lacking if each.is_used), *obstacles]
        if any(each.is_fatal or self.view.costs.prices_layouts for each in found):
            further = [x for each in lacking if each.is_searched for x in each.obstacle.changes]
            if self.view.training.uses_trainer:  # Its search has none of these features.
                further = []
            raise CapabilityError(f"{self.target} cannot express {described(found, further)}")
        if found:
            log.warning(
                "Time and memory will differ from the plan. %s cannot express %s.",
                self.target,
                described(found),
            )

    def broken_rules(self, framework: "Framework", layout: "Layout") -> Iterator[Obstacle]:
        """Yield the rules of a framework that the model breaks in a layout."""
        from planner.models.heterogeneous_training.input.frameworks import broken_rules

        if self.model is None or self.sequence is None:
            return
        for rule in broken_rules(
            self.model, self.sequence, layout.with_recipe(framework=framework)
        ):
            if rule.is_broken:
                what = f"a layout that conflicts with `{rule.field}` ({rule.text})"
                yield Obstacle(what, (f"training.framework={framework}",))

    def byte_obstacles(self, gradient_bytes: tuple[int, ...] = (2, 4)) -> Iterator[Obstacle]:
        """Yield an obstacle unless parameters are in bfloat16 and the optimizer is in float32."""
        training = self.view.training
        widths = training.parameter_bytes, training.gradient_bytes, training.optimizer_bytes
        if widths not in [(2, each, 12) for each in gradient_bytes]:
            changes = (x.replace("bytes=4", f"bytes={max(gradient_bytes)}") for x in USUAL_BYTES)
            yield Obstacle(other_bytes(*widths), tuple(changes), is_fatal=False)

    def framework_notes(self, framework: "Framework") -> list[str]:
        """Return a note if the plan was priced for another framework."""
        priced = self.layout().framework
        if not self.view.costs.prices_layouts or priced == framework:
            return []
        return [
            f"Time and memory were predicted for `{priced}`; for `{framework}`, solve with "
            f"`--set training.framework={framework}`."
        ]

    def layers(self, options: Options) -> list[int]:
        """Return the transformer layers of each chunk, in the order of the model."""
        counts = [end - start for start, end in self.costs.spans]
        if "ends" not in options and any(len(x.layers) > 1 for x in self.view.profiles.values()):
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
        nodes: dict[str, tuple[int, int]] = {}
        for stage, place in enumerate(self.costs.places):
            tensor = place.tensor
            gpus = (
                (part.cluster, gpu)
                for part in place.parts
                for gpu in self.view.network.gpus(place, part).tolist()
            )
            for number, (at, gpu) in enumerate(gpus):
                cluster = self.view.clusters[at]
                node, local = divmod(gpu, cluster.gpus_per_node)
                host = host_name(self.pools[cluster.name], at, node)
                if nodes.setdefault(host.lower(), (at, node)) != (at, node):
                    fix = f"give each its own name in `clusters[{at}].hosts` or the option `hosts`"
                    raise self.refusal(f"two nodes called `{host}`", fix)
                yield Rank(
                    cluster.name,
                    host,
                    local,
                    stage,
                    replica=number // (tensor * plan.context),
                    tensor_rank=number % tensor,
                    context_rank=number // tensor % plan.context,
                    expert_rank=number // plan.expert_tensor % plan.expert,
                    expert_tensor_rank=number % plan.expert_tensor,
                )

    def check_cluster_names(self) -> None:
        """Refuse the names of the plan's clusters unless they can stand in a shell command."""
        for at in self.members:
            check_word(self.view.clusters[at].name, f"`clusters[{at}].name`")

    def check_networks(self) -> None:
        """Refuse a plan that is priced on networks that unmodified NCCL cannot give it."""
        for what, fix in self.costs.transports.conflicts():
            raise self.refusal(what, fix)

    def nodes(self, *, may_renumber: bool = False) -> list[list[Rank]]:
        """Return the ranks of each node, which must be consecutive unless `renumbering` runs."""
        nodes = [list(own) for _, own in groupby(self.ranks(), lambda rank: rank.host)]
        if len({node[0].host for node in nodes}) == len(nodes):
            return nodes
        if not may_renumber:
            field = "consecutive_ranks=true" if self.model else "mixed_stages=false"
            raise self.refusal(
                "a node whose ranks are not consecutive",
                f"start each rank by `rank-table`, or solve with `--set search.{field}`",
            )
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
        rows = ([numbers[rank] for rank in node] for node in self.nodes(may_renumber=True))
        return _RENUMBERING.format(rows="".join(f"    {row},\n" for row in rows))

    def nic(self, at: int, members: tuple[int, ...]) -> "Nic | None":
        """Return the cards with which a cluster takes part in a group of clusters."""
        hop = self.view.network.hop(members)
        return self.view.network.nics[at][hop.fabric] if hop else None

    def layout(self) -> "Layout":
        """Return the layout of the first stage, as it was priced, less what has no effect."""
        layout = self.costs.layouts[0]
        if layout.replicas == 1 and layout.zero_stage > 1 and layout.framework != "torchtitan":
            layout = replace(layout, sharding="optimizer")  # FSDP has nothing to divide.
        has_tensor_groups = any(stage.tensor > 1 for stage in self.plan.stages)
        return layout if has_tensor_groups else layout.with_recipe(sequence_parallel=False)

    def log_notes(self, *usage: str) -> None:
        """Say what the model's arguments assume, and how to start a fork of Megatron-LM."""
        notes = model_notes(self.model) if self.model else ["Add the model that was profiled."]
        for note in (*notes, *self.framework_notes("megatron"), *usage):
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
        # The predicted times are those of 16-bit products, however wide the weights are kept.
        return settings | {"bf16": True}


def _transformer(model: "Model", written: object) -> "Transformer":
    """Return the model with its biases, learned positions and settings.

    No cost depends on them, so that in earlier results only the name that the user wrote has them.
    """
    transformer = model.transformer()
    given = written if isinstance(written, Mapping) else {"architecture": written}
    known: dict[str, object] = {"biases": given.get("biases") is True, "positions": model.positions}
    with suppress(ValueError):  # It is not named after a model of the catalog.
        named = transformer.named(str(given.get("architecture") or given.get("base")))
        known = {"biases": named.biases, "positions": model.positions or named.positions}
        if model.settings is None and "settings" not in given:
            known["settings"] = named.settings
    return transformer.model_copy(update=known)


def nccl_variables(nic: "Nic | None", options: Options) -> dict[str, str]:
    """Return the variables with which NCCL picks these cards; `=` asks for exact names."""
    found = {}
    gid_index = options.whole("gid_index", 0, least=0, most=255)
    if "gid_index" in options and nic and nic.protocol == "roce":
        found["NCCL_IB_GID_INDEX"] = str(gid_index)
    if nic and nic.devices and nic.nccl_network:  # A plugin finds its own.
        if nic.protocol != "tcp" and len(nic.devices) < nic.count:
            raise CapabilityError(
                f"The plan uses {nic.count} NICs on fabric `{nic.fabric}`, but NCCL would be "
                f"limited to {len(nic.devices)}. List all in `devices`, or none, and solve again."
            )
        for device in nic.devices:
            check_word(device, f"`devices` of the NIC on fabric `{nic.fabric}`")
        found["NCCL_SOCKET_IFNAME" if nic.protocol == "tcp" else "NCCL_IB_HCA"] = "=" + ",".join(
            nic.devices
        )
    return found


def save(path: Path, text: str, **beside: str) -> list[Path]:
    """Write a file, and others whose names are its own with a further ending."""
    files = {path: text} | {path.with_name(f"{path.name}.{end}"): x for end, x in beside.items()}
    return write_files(files)
