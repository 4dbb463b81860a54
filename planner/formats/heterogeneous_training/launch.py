"""What all launch files need of a plan: its ranks and hosts, and what a framework cannot run."""

import shlex
from collections.abc import Iterator
from dataclasses import replace
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from planner.formats.heterogeneous_training.names import check_word, host_name
from planner.formats.launch.megatron import megatron_settings
from planner.formats.options import Options
from planner.loading.output import write_files
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.models.base.instance import Instance
    from planner.models.costs.layout import Layout
    from planner.models.heterogeneous_training.machines import Nic
    from planner.results.result import Result

PROBLEMS = ("heterogeneous_training",)
OPTIONS = {
    "ends": "whether the first and last profiled layer are embedding and loss (asked if needed)"
}


class Rank(NamedTuple):
    """One GPU of a plan."""

    cluster: str
    host: str
    gpu: int
    stage: int
    replica: int
    tensor_rank: int


class Launch:
    """A pipeline within its limits, for a `target`; all refusals are `CapabilityError`."""

    def __init__(self, result: "Result", instance: "Instance", target: str) -> None:
        from planner.models.heterogeneous_training.instance import HeterogeneousTraining
        from planner.models.heterogeneous_training.iteration import Iteration
        from planner.models.heterogeneous_training.plan import PipelinePlan

        if not isinstance(result.plan, PipelinePlan) or result.violations:
            raise CapabilityError(
                f"{target} needs a pipeline over clusters within its limits; the result has none"
            )
        assert isinstance(instance, HeterogeneousTraining)
        self.target, self.plan, self.view = target, result.plan, instance.view
        self.costs = Iteration(self.view, self.plan, play=False)
        self.first, self.stages = self.plan.stages[0], len(self.plan.stages)
        self.batch = self.costs.batches * self.plan.data * self.plan.micro_batch
        self.members = tuple(
            dict.fromkeys(x.cluster for place in self.costs.places for x in place.parts)
        )

    def refusal(self, what: str, way_out: str) -> CapabilityError:
        """Return the error for what the target cannot express."""
        return CapabilityError(f"{self.target} cannot express {what}; {way_out}")

    def allow_only(self, *features: str) -> None:
        """Refuse a plan that has other features than these."""
        stages = self.plan.stages
        for name, is_used, what, change in (
            (
                "tensor",
                len({x.tensor for x in stages}) > 1,
                "a tensor degree per stage (FlagScale can)",
                "search.per_stage=[]",
            ),
            (
                "recompute",
                len({x.recompute for x in stages}) > 1,
                "recomputation per stage (Galvatron can)",
                "search.per_stage=[]",
            ),
            (
                "selective",
                any(x.recompute == "selective" for x in stages),
                "the recomputation of attention alone",
                "search.recompute=[none,full]",
            ),
            (
                "interleave",
                self.plan.interleave > 1,
                "an interleaved schedule",
                "search.interleave=1",
            ),
            (
                "mixed",
                any(len(x.hosts) > 1 for x in stages),
                "a stage in several clusters",
                "search.mixed_stages=false",
            ),
            (
                "warmup",
                self.first.extra_warmup > 0,
                "a deeper warm-up than that of 1F1B",
                "search.extra_warmup=0",
            ),
            (
                "hierarchy",
                any(x.ring and x.ring.is_hierarchical for x in self.costs.stages),
                "a hierarchical reduction of gradients",
                "training.collectives=flat",
            ),
        ):
            if is_used and name not in features:
                raise self.refusal(what, f"solve with `--set {shlex.quote(change)}`")

    def layers(self, options: Options) -> list[int]:
        """Return the transformer layers of each chunk, in the order of the model."""
        counts = [end - start for start, end in self.costs.spans]
        if "ends" not in options and any(len(x.layers) > 1 for x in self.view.profiles.values()):
            raise options.refuse(
                "ends",
                "embedding and loss may be among the profiled layers",
                "Say `ends=true` if they are the first and the last, else `ends=false`.",
            )
        if options.flag("ends"):
            if self.view.model or self.view.layers < 3:
                raise options.refuse(
                    "ends", "no profiled layers lie between two ends", "Leave it out."
                )
            counts[0] -= 1
            counts[-1] -= 1
        return counts

    def ranks(self) -> Iterator[Rank]:
        """Yield the GPUs in Megatron's order: by stage, then replica, then tensor rank."""
        nodes: dict[str, tuple[int, int]] = {}
        for stage, (tensor, parts) in enumerate(self.costs.places):
            gpus = (
                (at, gpu)
                for at, first, count in parts
                for gpu in range(first, first + count * tensor)
            )
            for number, (at, gpu) in enumerate(gpus):
                cluster = self.view.clusters[at]
                node, local = divmod(gpu, cluster.gpus_per_node)
                host = host_name(cluster, at, node)
                if nodes.setdefault(host.lower(), (at, node)) != (at, node):
                    fix = f"give each its own name in `clusters[{at}].hosts`"
                    raise self.refusal(f"two nodes called `{host}`", fix)
                yield Rank(cluster.name, host, local, stage, *divmod(number, tensor))

    def check_cluster_names(self) -> None:
        """Refuse the names of the plan's clusters unless they can stand in a shell command."""
        for at in self.members:
            check_word(self.view.clusters[at].name, f"`clusters[{at}].name`")

    def hostfile(self, *, with_types: bool = False) -> str:
        """Return a line per node, in the order of its ranks."""
        nodes = [(*key, len(list(own))) for key, own in groupby(self.ranks(), lambda x: x[:2])]
        if len({host for _, host, _ in nodes}) < len(nodes):
            raise self.refusal(
                "a node whose ranks are not consecutive",
                "start each rank by `rank-table`, or solve with `--set search.mixed_stages=false`",
            )
        if with_types:
            self.check_cluster_names()
        return "".join(
            f"{host} slots={slots}" + with_types * f" type={name}" + "\n"
            for name, host, slots in nodes
        )

    def nic(self, at: int, members: tuple[int, ...]) -> "Nic | None":
        """Return the cards with which a cluster takes part in a group of clusters."""
        hop = self.view.network.hop(members)
        return self.view.network.nics[at][hop.fabric] if hop else None

    def layout(self) -> "Layout":
        """Return the plan as launchers take it: degrees and recomputation of the first stage."""
        from planner.models.costs.layout import Layout

        plan = self.plan
        layout = Layout.of(
            self.view.training,
            tensor=self.first.tensor,
            pipeline=self.stages,
            data=plan.data,
            interleave=plan.interleave,
            micro_batch=plan.micro_batch,
            micro_batches=self.costs.batches,
            sharding="optimizer" if plan.sharded_optimizer else "none",
            recompute=self.first.recompute,
        )
        has_tensor_groups = any(stage.tensor > 1 for stage in plan.stages)
        return replace(layout, sequence_parallel=layout.sequence_parallel and has_tensor_groups)

    def megatron_settings(self, layers: int, layout: "Layout | None" = None) -> dict[str, object]:
        """Return Megatron's arguments for so many layers, in the plan's layout or another."""
        model = self.view.model
        is_untied = model is not None and not model.tied
        return megatron_settings(layout or self.layout(), layers=layers, is_untied=is_untied)


def nccl_variables(nic: "Nic | None") -> dict[str, str]:
    """Return the variables with which NCCL picks these cards; `=` asks for exact names."""
    found = {"NCCL_IB_GID_INDEX": "3"} if nic and nic.protocol == "roce" else {}
    if nic and nic.devices:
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
