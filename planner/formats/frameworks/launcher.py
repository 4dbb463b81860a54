"""The processes that a training script starts, and the edits that start one for each GPU of a plan.

    CUDA_VISIBLE_DEVICES=0,1 torchrun --nnodes 1 --nproc_per_node 2 train.py

A *count* is a setting that decides the processes: `per_node`, `total`, `nodes`, or the list of
visible `devices`. Each is held as a `Change` without a new value, which says where it stands.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from planner.formats.frameworks.configuration import Change, Setup, Written
from planner.formats.frameworks.shell.values import EXPORTED, UNKNOWN_PART
from planner.formats.source import whole_cell
from planner.models.heterogeneous_training.input.machines import Cluster

LAUNCHER = "launcher"
"""The name of a change that replaces the launcher's own words, such as `python`."""
DEVICES = "CUDA_VISIBLE_DEVICES"
_UNKNOWN_OPTIONS = re.compile(rf"(^|\s)(?!--)\S+ {UNKNOWN_PART.pattern}\s|\s(--hostfile|-H)\b")
"""Matches a file of hosts, or an unknown word that is no flag's value: `torchrun $OPTIONS `."""
_SET_ELSEWHERE = re.compile(r"\b((LOCAL_)?RANK|PET_\w+)=")
"""Matches a rank that srun or mpirun has chosen, or an option of torchrun as a variable."""


class Kind(NamedTuple):
    """A way to start processes."""

    pattern: str
    """Matches its words in a command."""
    counts: Mapping[str, str]
    """The flags or variables that it needs, by count. Without one for `per_node`, it starts a
    process for each visible GPU; otherwise it starts a single process by default. The count
    `forced` makes it use torchrun even for a single process."""
    rendezvous: str
    """What each of several nodes needs besides."""


_TORCHRUN_COUNTS = {"per_node": "--nproc_per_node", "nodes": "--nnodes"}
_FACTORY_COUNTS = {"nodes": "NNODES", "forced": "FORCE_TORCHRUN"}
_FLAGS = "--node_rank and --master_addr"
_VARIABLES = "NODE_RANK and MASTER_ADDR"

SWIFT = Kind(r"\bswift(?= )", {"per_node": "NPROC_PER_NODE", "nodes": "NNODES"}, _VARIABLES)
TORCHRUN = Kind(
    r"torchrun|torch\.distributed\.\w+", _TORCHRUN_COUNTS, f"{_FLAGS}, and no --standalone"
)
PYTHON = Kind(
    r"(?:\w+=\S* |nohup |time |uv run )*\S*?(python[^/\s]*(?: -[^m])*) (?:-m )?\S*",
    _TORCHRUN_COUNTS,
    _FLAGS,
)
_KINDS = (
    TORCHRUN,
    Kind(r"(?<![\w-])deepspeed(?= )", {"nodes": "--num_nodes"}, "a line in --hostfile"),
    Kind(
        r"accelerate launch|\btrl \w+(?=.*--(num.processes|accelerate.config))",
        {"total": "--num_processes", "nodes": "--num_machines"},
        "--machine_rank, --main_process_ip and --main_process_port",
    ),
    Kind(r"\btrl \w+", {"nodes": "--nnodes", "forced": "--nproc_per_node"}, _FLAGS),
    Kind(r"llamafactory[-.]cli|\blmf(?= )", _FACTORY_COUNTS, _VARIABLES),
    Kind(
        r"\baxolotl(?= )",
        {"nodes": "the number of nodes"},
        f"`--launcher torchrun --` at the end, followed by --nnodes, --nproc_per_node, {_FLAGS}",
    ),
    SWIFT,
)


def recognised(start: Written, arguments: str = "") -> tuple[Kind | None, Written]:
    """Return the kind of a command's launcher and its words; `start` ends with the program."""
    for kind in _KINDS:
        match = re.search(kind.pattern, f"{start.value} {arguments}")
        if match and match.start() < len(start.value):
            return kind, start._replace(value=match[0])

    # With further words, Python runs a launcher, as in `python -m accelerate.commands.launch`.
    if match := re.fullmatch(PYTHON.pattern, start.value):
        return PYTHON, start._replace(value=match[1])
    return None, start


def may_hide_counts(start: str, variables: Mapping[str, str]) -> bool:
    """Return whether a command with these words and shell variables may get counts elsewhere."""
    exports = [f"{name}=" for name in variables if variables.get(EXPORTED + name)]
    is_set_elsewhere = _SET_ELSEWHERE.search(" ".join([start, *exports]))
    return bool(is_set_elsewhere or _UNKNOWN_OPTIONS.search(f"{start} "))


def count_at(name: str, place: Written) -> Change:
    """Return a count that a file has."""
    return Change(name=name, old=place.value, new=None, file=place.file, line=place.line)


@dataclass(frozen=True)
class Launcher:
    """How a file starts its processes."""

    kind: Kind | None
    """`None` if the file has no command, or starts it in a way that is not known."""
    words: Written
    counts: Mapping[str, Change]
    has_unknown_counts: bool = False
    """Whether a variable or a file that is not at hand may give further counts."""

    @property
    def devices(self) -> list[str]:
        """The visible GPUs of a node; empty if the file does not list them."""
        listed = self.counts["devices"].old if "devices" in self.counts else ""
        return re.findall(r"\d+", str(listed).rpartition(":")[2])

    @property
    def nodes(self) -> int:
        """The number of nodes."""
        return self._number("nodes") or 1

    @property
    def per_node(self) -> int | None:
        """The processes on a node; `None` if they are unknown, or given as a total."""
        if self._has_count:
            return self._number("per_node")
        if self.kind and "per_node" in self.kind.counts:
            return 1
        return len(self.devices) or None

    @property
    def processes(self) -> int | None:
        """The processes on all nodes; `None` if they are unknown."""
        may_have_more_nodes = self.has_unknown_counts and "nodes" not in self.counts
        if self.per_node and not may_have_more_nodes:
            return self.per_node * self.nodes
        return self._number("total")

    def changes(self, setup: Setup) -> list[Change]:
        """Return the edits that start one process for each GPU of a setup."""
        gpus = setup.layout.stage_gpus * setup.layout.pipeline
        per_node = _gpus_per_node(gpus, setup.pools)
        leaves_nodes_open = "nodes" in self.counts and self._number("nodes") is None
        if self.processes == gpus and not leaves_nodes_open:  # The script's own nodes suffice.
            per_node = gpus // self.nodes
        if not per_node or not setup.pools:
            return []

        changes = self._device_changes(per_node, setup.pools[0].gpus_per_node)
        listed = self.counts.get("devices")
        if listed and listed.name == "--include" and gpus > per_node:
            changes = [listed]  # Remove it, since DeepSpeed refuses it beside `--num_nodes`.

        # Even on one GPU, DeepSpeed needs the variables that a launcher sets.
        is_alone = per_node == 1 and not self._has_count
        needs_launcher = is_alone and setup.layout.framework == "deepspeed"
        wanted = {"per_node": per_node, "total": gpus, "nodes": gpus // per_node}
        if needs_launcher and self.kind is not TORCHRUN:
            changes += self._count_changes(wanted | {"forced": 1})
        elif self.processes not in (None, gpus):
            changes += self._count_changes(wanted)
        return changes

    @property
    def _has_count(self) -> bool:
        """Whether the number of processes on a node is, or may be, given."""
        return self.has_unknown_counts or "per_node" in self.counts or "total" in self.counts

    def _number(self, count: str) -> int | None:
        return whole_cell(self.counts[count].old or "") if count in self.counts else None

    def _device_changes(self, per_node: int, node_gpus: int) -> list[Change]:
        """Show each node enough GPUs, and hide further ones from a program that would use them."""
        visible = len(self.devices) or max(node_gpus, per_node)
        if visible == per_node or (visible > per_node and not self._uses_all_visible(per_node)):
            return []

        devices = self.devices if len(self.devices) > per_node else map(str, range(per_node))
        new = ",".join(list(devices)[:per_node])
        if listed := self.counts.get("devices"):
            host, colon, _ = str(listed.old).rpartition(":")  # DeepSpeed's `localhost:0,1`.
            return [listed.model_copy(update={"new": host + colon + new})]
        return [Change(name=DEVICES, old=None, new=new)]

    def _uses_all_visible(self, per_node: int) -> bool:
        """Return whether the edited script would use more GPUs than its processes on a node."""
        if self.kind in (None, TORCHRUN) or self.has_unknown_counts:
            return False
        if self.kind is PYTHON:  # Several processes get torchrun instead.
            return per_node == 1
        return self.kind is SWIFT or not self._has_count

    def _count_changes(self, wanted: Mapping[str, int]) -> list[Change]:
        """Edit the counts that the file has, and add those that its launcher needs."""
        nodes = wanted["nodes"]
        missing = dict(self.kind.counts) if self.kind else {}
        if nodes == 1:
            missing.pop("nodes", None)
            missing.pop("total", None)  # By default, it is the number of visible GPUs.

        changes = []
        new_flags = []
        for count, number in wanted.items():
            if count in self.counts:
                if self._number(count) != number:
                    changes.append(self.counts[count].model_copy(update={"new": str(number)}))
            elif missing.get(count, "").startswith("--"):
                new_flags.append(f"{missing[count]} {number}")
            elif count in missing:
                changes.append(Change(name=missing[count], old=None, new=str(number)))

        # A launcher's flag has no effect among the program's, so the edit shows its place.
        if new_flags:
            words = "torchrun" if self.kind is PYTHON else self.words.value
            new = " ".join([words, *new_flags])
            changes.append(count_at(LAUNCHER, self.words).model_copy(update={"new": new}))

        if nodes > self.nodes and changes:
            rendezvous = self.kind.rendezvous if self.kind else _FLAGS
            note = f"each of the {nodes} nodes also needs {rendezvous}"
            changes[-1] = changes[-1].model_copy(update={"note": note})
        return changes


def _gpus_per_node(gpus: int, pools: Sequence[Cluster]) -> int | None:
    """Return the processes on each node; `None` if they differ, which no count expresses."""
    sizes = {min(pool.gpus_per_node, gpus) for pool in pools}
    if len(sizes) != 1:
        return None
    (per_node,) = sizes
    return None if gpus % per_node else per_node
