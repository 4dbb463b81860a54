"""The processes that a training script starts, and the changes that start one for each GPU.

    CUDA_VISIBLE_DEVICES=0,1 torchrun --nnodes 1 --nproc_per_node 2 train.py

A *count* is a setting that decides the processes: `per_node`, `total`, `nodes`, or the list of
visible `devices`. Each is held as a `Change` without a new value, which says where it stands.

No file shows how a site starts its nodes. So a launcher is edited only within one node, and only if
the file shows all its processes. Otherwise, the change is a requirement that names no flag.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from planner.formats.frameworks.configuration import LAUNCHER, PROCESSES, Change, Setup, Written
from planner.formats.frameworks.shell.values import EXPORTED, UNKNOWN_PART
from planner.formats.source import whole_cell
from planner.models.base.readable import counted
from planner.models.heterogeneous_training.input.machines import Cluster

DEVICES = "CUDA_VISIBLE_DEVICES"
_UNKNOWN_OPTIONS = re.compile(rf"(^|\s)(?!--)\S+ {UNKNOWN_PART.pattern}\s|\s(--hostfile|-H)\b")
"""Matches a file of hosts, or an unknown word that is no flag's value: `torchrun $OPTIONS `."""
_UNREAD_SELECTION = re.compile(r"\bdeepspeed (\S+ )*?(--exclude|-e|-i)[ =]")
"""Matches those options of DeepSpeed that select GPUs, but are not read."""
_SET_ELSEWHERE = re.compile(r"\b((LOCAL_)?RANK|PET_\w+)=")
"""Matches a rank that srun or mpirun has chosen, or an option of torchrun as a variable."""
_SCHEDULER = re.compile(
    r"(?m)^[ \t]*#(SBATCH|PBS|BSUB)\b"
    r"|^[^#\n]*(\b(srun|mpirun|mpiexec)\b|\$\{?SLURM_\w*(NODE|GPU|TASKS|PROC|LOCALID))"
)
"""Matches a scheduler's directive, or outside a comment its command or a variable for its ranks."""


class Kind(NamedTuple):
    """A way to start processes."""

    pattern: str
    """Matches its words in a command."""
    per_node: str = ""
    """The flag or variable without which it starts a single process. If there is none, it starts
    a process for each visible GPU."""
    forced: str = ""
    """The flag or variable that makes it use torchrun even for a single process."""


SWIFT = Kind(r"\bswift(?= )", per_node="NPROC_PER_NODE")
TORCHRUN = Kind(r"torchrun|torch\.distributed\.\w+", per_node="--nproc_per_node")
PYTHON = Kind(
    r"(?:\w+=\S* |nohup |time |uv run )*\S*?(python[^/\s]*(?: -[^m])*) (?:-m )?\S*",
    per_node=TORCHRUN.per_node,
)
_KINDS = (
    TORCHRUN,
    Kind(r"(?<![\w-])deepspeed(?= )"),
    Kind(r"accelerate launch|\btrl \w+(?=.*--(num.processes|accelerate.config))"),
    Kind(r"\btrl \w+", forced="--nproc_per_node"),
    Kind(r"llamafactory[-.]cli|\blmf(?= )", forced="FORCE_TORCHRUN"),
    Kind(r"\baxolotl(?= )"),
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
    has_unknown_options = _UNKNOWN_OPTIONS.search(f"{start} ") or _UNREAD_SELECTION.search(start)
    return bool(is_set_elsewhere or has_unknown_options)


def has_scheduler(script: str) -> bool:
    """Return whether a scheduler or MPI gives the text of a script its nodes and GPUs."""
    return bool(_SCHEDULER.search(script))


def count_at(name: str, place: Written) -> Change:
    """Return a count that a file has."""
    return Change(name=name, old=place.value, new=None, file=place.file, line=place.line)


@dataclass(frozen=True)
class Launcher:
    """How a file starts its processes."""

    kind: Kind | None
    """`None` if the file has no command, or starts it in a way that is not known."""
    words: Written
    """Empty if the file has no command."""
    counts: Mapping[str, Change]
    has_unknown_counts: bool = False
    """Whether a variable or a file that is not at hand may give further counts."""
    is_editable: bool = True
    """Whether the file alone decides its GPUs, and not a scheduler or an unknown list, say."""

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
        if self.kind and self.kind.per_node:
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
        """Return the edits, or else the requirement, that start a process for each GPU."""
        has_launcher = self.words.value or self.counts
        if not has_launcher or not setup.pools:
            return []

        gpus = setup.layout.stage_gpus * setup.layout.pipeline
        nodes = _equal_nodes(gpus, setup.pools)
        node_gpus = setup.pools[0].gpus_per_node
        started = self._started(node_gpus)

        # Even on one GPU, DeepSpeed needs the variables that a launcher sets.
        needs_launcher = gpus == 1 and setup.layout.framework == "deepspeed" and self._is_direct
        if nodes == 1 and self.nodes == 1 and started and self.is_editable:
            edits = self._device_edits(gpus, node_gpus)
            if needs_launcher or self.processes not in (None, gpus):
                edits += self._count_edits(gpus, needs_launcher=needs_launcher)
            return edits

        has_shape = started == gpus and self.nodes == nodes
        runs_plan = has_shape and not self._device_edits(gpus // self.nodes, node_gpus)
        if runs_plan and not needs_launcher:
            return []
        return [_requirement(gpus, nodes, old=started, needs_launcher=needs_launcher)]

    @property
    def _has_count(self) -> bool:
        """Whether the number of processes on a node is, or may be, given."""
        return self.has_unknown_counts or "per_node" in self.counts or "total" in self.counts

    @property
    def _is_direct(self) -> bool:
        """Whether a single process would run without the variables that a launcher sets."""
        if self.kind in (None, TORCHRUN) or self._has_count or "forced" in self.counts:
            return False
        return bool(self._option(needs_launcher=True))

    def _number(self, count: str) -> int | None:
        return whole_cell(self.counts[count].old or "") if count in self.counts else None

    def _started(self, node_gpus: int) -> int | None:
        """Return the processes on nodes of this size; `None` unless the file shows them all."""
        if "nodes" in self.counts and self._number("nodes") is None:
            return None
        if self.processes or self._has_count or not self.is_editable:
            return self.processes
        return self.nodes * node_gpus  # It takes all visible GPUs.

    def _device_edits(self, per_node: int, node_gpus: int) -> list[Change]:
        """Show a node enough GPUs, and hide further ones from a program that would use them."""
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

    def _option(self, *, needs_launcher: bool) -> str:
        """Return the flag or variable that the launcher needs for the count, if it has one."""
        if self.kind is None:
            return ""
        if needs_launcher and self.kind.forced:
            return self.kind.forced
        return self.kind.per_node

    def _count_edits(self, processes: int, *, needs_launcher: bool) -> list[Change]:
        """Edit the counts of one node that the file has, or add the one that its launcher needs."""
        number = str(processes)
        given = [count for count in ("per_node", "total") if count in self.counts]
        if given:
            wrong = [self.counts[count] for count in given if self._number(count) != processes]
            return [count.model_copy(update={"new": number}) for count in wrong]

        option = self._option(needs_launcher=needs_launcher)
        if not option:
            return []
        if not option.startswith("--"):
            return [Change(name=option, old=None, new=number)]

        # A launcher's flag has no effect among the program's, so the edit shows its place.
        words = "torchrun" if self.kind is PYTHON else self.words.value
        new = f"{words} {option} {number}"
        return [count_at(LAUNCHER, self.words).model_copy(update={"new": new})]


def _equal_nodes(gpus: int, pools: Sequence[Cluster]) -> int | None:
    """Return the nodes of a plan; `None` unless each is known to run the same number of ranks."""
    sizes = {min(pool.gpus_per_node, gpus) for pool in pools}
    fills_pools = gpus == sum(pool.gpus for pool in pools)
    if len(sizes) > 1 or (len(pools) > 1 and not fills_pools):
        return None
    nodes, spare_gpus = divmod(gpus, sizes.pop())
    return None if spare_gpus else nodes


def _requirement(gpus: int, nodes: int | None, *, old: int | None, needs_launcher: bool) -> Change:
    """Return the processes to start, as in "32 processes, 8 on each of 4 nodes"."""
    text = counted(gpus, "process", "processes")
    if needs_launcher:
        text += " with a launcher"
    elif nodes is None:
        text += ", one for each GPU of the plan"
    elif nodes == 1:
        text += f" on {counted(gpus, 'GPU')} of one node"
    else:
        text += f", {gpus // nodes} on each of {nodes:,} nodes"
    return Change(name=PROCESSES, old=str(old) if old else None, new=text)
