"""A training configuration as it was read, and the edits that lead from it to another plan.

The reader of a training program, such as Megatron-LM or TRL, turns the user's file into a
`Configuration`. This holds the model, the job and the parallel layout, and a `Remark` for each
assumption. What the user gives on our command line, beside the file, is `Supplied`.

The reader also provides `spell`, a function that expresses a layout in the program's own settings.
`Configuration.changes` calls it for the file's layout and for the recommended one, and returns the
differences, such as "set --micro-batch-size 2 instead of 1 (train.sh, line 7)".
"""

import os
import re
import shlex
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Literal, NamedTuple

from planner.models.base.record import Record
from planner.models.costs.layout import Layout
from planner.models.descriptions.transformer import Transformer
from planner.models.heterogeneous_training.input.machines import Cluster

RemarkKind = Literal["assumed", "unresolved", "unpriced", "unsupported"]
Quantity = Literal["memory", "time"]
RemarkCode = Literal[
    "full-length",  # The mean sample length is unknown, so all samples get the full length.
    "sample-limit",  # The file gives only an upper limit on the samples.
    "unknown-setting",
    "no-launcher",  # The launcher is unknown, so DDP is assumed.
    "launcher-decides",  # The same, if the file does not fit with DDP.
    "offloaded-activations",  # The file offloads activations, which the cost model does not.
    "offloading-decides",  # The same, if the file exceeds the memory by less than those.
    "spread",  # One process spreads its model over several GPUs.
    "own-code",  # The code of the user's program may decide settings.
]

# Names of changes that are no settings.
LAUNCHER = "launcher"
"""Replaces the launcher's own words, such as `python`."""
PROCESSES = "the processes"
"""Requires processes without editing the file; its `old` value is their number, if known."""

_BY_IMPORTANCE = (
    "adapter|lora_|peft|finetuning|[48]bit|quant|dtype",
    "parallel.size",
    "pipeline|fsdp|deepspeed|distributed|shard",
    "checkpoint|recompute",
    "batch.size",
    "accumulation_steps|overlap-grad|plugins",
)
"""Patterns of setting names, in the order in which their changes are listed."""
_TRAINING_FIELDS = (
    "adapter",
    "frozen_precision",
    "quantised_experts",
    "optimizer",
    "master_weights",
    "wide_frozen_weights",
    "wide_moments",
    "precision",
)
"""The fields of a job that change the trained model, and not only time or memory."""
_TRAINING_SETTINGS = re.compile("_len")
"""Matches those `Configuration.required` settings that change the trained model, such as
`max_length`."""


class Remark(Record):
    """Something in a file that the prediction does not follow exactly."""

    kind: RemarkKind
    """`assumed`: not stated. `unresolved`: stated, but its value is unknown. `unpriced`: may change
    time or memory. `unsupported`: no prediction is possible, so the file is refused."""
    text: str
    code: RemarkCode | None = None
    """Identifies a remark on which the answer depends; its `text` may be reworded."""
    file: str | None = None
    line: int | None = None
    affects: tuple[Quantity, ...] = ()
    """What may be wrong by more than the model's error; the verdict then quotes this remark.
    With `memory`, no edit spends memory. With `time`, none is proposed for speed."""
    is_premise: bool = False
    """Whether it says which job is judged; the verdict quotes these too."""
    condition: str = ""
    """For a premise without which the verdict is false: the words that open its first sentence."""
    program: str = ""
    """With the code `own-code`: the name of the user's program."""
    savings: tuple[str, ...] = ()
    """What that code may use to need less memory than predicted, such as `quantisation`."""
    state_share: float = 0
    """A lower bound on the share of the weights, gradients and optimizer state that these leave."""
    costs: tuple[str, ...] = ()
    """What that code may use that needs more."""

    def __str__(self) -> str:
        return self.text + _location_suffix(self.file, self.line)


def find_remark(remarks: Iterable[Remark], code: RemarkCode) -> Remark | None:
    """Return the first remark that has a code."""
    return next((remark for remark in remarks if remark.code == code), None)


class Change(Record):
    """A setting to change, by its name in the user's file."""

    name: str
    old: str | None
    """`None` if the file lacks it; empty for a flag without a value."""
    new: str | None
    """`None` to remove it; empty for a flag without a value."""
    file: str | None = None
    line: int | None = None
    needs_upgrade: bool = False
    """Whether the file shows that its version of the program lacks this setting."""
    changes_training: bool = False
    """Whether the trained model differs, beyond the order of rounding."""
    quotes: str | None = None
    """The quotation marks that open a flag's value, if the script needs others than usual."""
    note: str | None = None
    """What else the user must do for the change to work."""

    @property
    def setting(self) -> str:
        """The new setting as the file would hold it: a flag, a variable or a key."""
        if self.name in (LAUNCHER, PROCESSES):
            return self.new or ""
        if self.quotes is not None:
            return f"{self.name} {self.quotes}{self.new}{self.quotes[::-1]}"
        if self.name.startswith("--"):
            return shlex.join([self.name, *shlex.split(self.new or "")])
        if self.name.endswith("="):
            return f"{self.name}{self.new}"
        if self.name.isupper():
            return f"export {self.name}={self.new}"
        return f"{self.name}: {self.new}"

    def __str__(self) -> str:
        text = self._instruction()
        if self.note:
            text += f"; {self.note}"
        if self.changes_training:
            text += " (changes the training result)"
        return text

    def _instruction(self) -> str:
        place = _location_suffix(self.file, self.line)
        if self.name == PROCESSES:
            # If their number is unknown, the script may start these processes already.
            verb = "start" if self.old else "make sure to start"
            return f"{verb} {self.new}"
        if self.name == LAUNCHER:
            return f"replace `{self.old}` by `{self.new}`{place}"
        if self.new is None:
            return f"remove {self.name}{place}"
        if self.old is not None:
            return f"set {self.setting} instead of {self.old}{place}"

        text = f"add {self.setting}{place}"
        if self.needs_upgrade:
            text += " (needs a newer version)"
        return text


def _location_suffix(file: str | None, line: int | None) -> str:
    """Return a suffix such as " (train.sh, line 7)", or nothing if the place is unknown."""
    parts = []
    if file:
        parts.append(Path(file).name)
    if line:
        parts.append(f"line {line}")
    return f" ({', '.join(parts)})" if parts else ""


class TrlVersions(Record):
    """The versions of TRL with and without full logits, in words such as `TRL 1.7 or later`."""

    priced: str
    other: str
    option: str
    """The option that selects the loss of the `other` versions."""


class Node(NamedTuple):
    """A node as an exported launch script describes it."""

    pool: str
    gpu: str
    gpus: int
    ranks: tuple[int, ...] = ()
    """The global ranks of the node's GPUs, if the script renumbers them."""


class Written(NamedTuple):
    """The value of a setting as text, and where it stands."""

    value: str
    line: int | None = None
    file: str | None = None
    """`None` for the file that the user gave; otherwise a file that it includes or names."""
    enclosing_quote: str = ""
    """The quotation mark of the string that holds a script's option, as in `ARGS="--lr 1"`."""
    is_parsed_twice: bool = False
    """Whether a script passes the option on as code, as `bash -c` and `eval` do."""


class Setup(NamedTuple):
    """A job in one layout: what a file's settings must express."""

    model: Transformer
    sequence: int
    layout: Layout
    """Its `recipe` holds the fields of the job."""
    chunks: Sequence[int]
    """Layers of each pipeline chunk, in the order of the model."""
    pools: Sequence[Cluster] = ()
    """The pools that run it."""


@dataclass(frozen=True, kw_only=True)
class Supplied:
    """What the user gives beside the file."""

    values: Mapping[str, str] = field(default_factory=dict)
    """Variables and settings by name; they replace those of the file."""
    model: Transformer | None = None
    """Replaces the file's model, which then need not be readable."""
    model_changes: Container[str] = ()
    """The fields of the model that the user overrides."""
    batch: int | None = None
    sequence: int | None = None
    data: Mapping[str, Any] = field(default_factory=dict)
    """Fields of `Job` that describe the data, not yet validated."""
    gpus: int | None = None
    gpus_per_node: int | None = None
    ignores_launcher: bool = False
    """Whether the batch is that of one process for each of the `gpus`, whatever the file starts."""
    root: str | Path | None = None
    """If set, no file outside this folder is read, and nothing is downloaded."""

    @property
    def has_one_gpu(self) -> bool:
        """Whether the job has one GPU, on which Hugging Face's Trainer ignores FSDP."""
        return self.gpus == 1

    def may_read(self, path: Path) -> bool:
        """Return whether a path is that of a file within `root`."""
        is_file = os.path.isfile(path)  # noqa: PTH113  `Path.is_file` raises for a long name.
        if self.root is None:
            return is_file
        root = Path(self.root).resolve()
        return is_file and path.resolve().is_relative_to(root)

    def locate(self, target: Path, origin: Path) -> Path | None:
        """Find the file `target` that the file `origin` names, or return `None`.

        A relative path starts at the folder from which the job is launched, which is unknown. So
        try each folder above `origin`, then the current folder, and last the file's bare name
        beside `origin`.
        """
        folders = [*origin.resolve().parents, Path()]
        candidates = [folder / target for folder in folders]
        candidates.append(origin.parent / target.name)
        for candidate in candidates:
            if self.may_read(candidate) and not candidate.samefile(origin):
                return candidate
        return None


@dataclass(frozen=True, kw_only=True)
class Configuration:
    """What a file says about a training job; `None` or a missing key where it does not say."""

    program: str
    """Such as `Megatron-LM`."""
    model: Transformer | str | None
    """The shape, or a name or path as the file gives it."""
    job: Mapping[str, Any]
    """Fields of `Job`, with the program's defaults where these differ from ours."""
    layout: Layout
    """The parallel layout. Its data-parallel degree follows later from the number of GPUs. Its
    `micro_batches`, the gradient accumulation, counts only if `job` has no `global_batch`."""

    # How to edit the file.
    spell: Callable[[Setup], Mapping[str, str]]
    """Returns a setup as settings of the program, with values as in `Change`."""
    written: Mapping[str, Written]
    """The settings in the file, named as by `spell`."""
    restyle: Callable[[str, Change, Mapping[str, str]], Change] = lambda _, change, __: change
    """Rewrites a change in the form that the user's script has, such as a flag or a variable. It
    gets the name of the setting, the change, and all settings after the edits."""
    groups: Sequence[Sequence[str]] = ()
    """Settings that decide one thing together: if one changes, all are set as by `spell`."""
    files: Mapping[str, str | None] = field(default_factory=dict)
    """The files that this one names, by the prefix of their settings: the setting
    `deepspeed.bf16.enabled` is the key `bf16.enabled` in `files["deepspeed"]`."""
    required: Sequence[str] = ()
    """Settings of `spell` that the prediction assumes, whatever the file says."""
    harmful: Sequence[str] = ()
    """Settings that slow the file's layout down or contradict it, unless `spell` keeps them."""
    changing_training: Sequence[str] = ()
    """Settings whose new value would change the trained model, although the job does not say so."""
    relaunch: Callable[[Setup], Sequence[Change]] = lambda _: ()
    """Returns the changes that start one process for each GPU of a setup."""

    # What the search for a better plan may change.
    is_refused: Callable[[Layout], bool] = lambda _: False
    """Whether the program would stop if the file were edited to have a layout."""
    improvements: Mapping[str, Any] = field(default_factory=dict)
    """Fields of `Job` for the recommended plan: switches that leave the training result alone,
    and the `memory_savings`."""
    memory_savings: Mapping[str, Any] = field(default_factory=dict)
    """Fields of `Job` that end a waste of memory, such as FSDP without wrapping."""
    search: Mapping[str, Any] = field(default_factory=dict)
    """Fields of `search` that keep the recommended plan to what `spell` can express."""
    sharded_job: Mapping[str, Any] = field(default_factory=dict)
    """Fields of `Job` that sharding would change as a side effect. If there are any, `search`
    keeps the file's sharding."""
    lighter_jobs: Sequence[Mapping[str, Any]] = ()
    """For each job that offloads less than the file's, its changed fields of `Job`. The first one
    offloads the least."""
    alternative_jobs: Sequence[Mapping[str, Any]] = ()
    """The same for the jobs that the file's program runs as well, of which the fastest is taken."""
    fallback_jobs: Sequence[Mapping[str, Any]] = ()
    """The same for the jobs that are tried in turn if no plan fits, as they need other software
    or change the training result."""

    # Further facts that some files or logs give.
    is_fp16: bool = False
    """Whether the file trains in fp16. `job` then has `bf16`, which costs the same."""
    trl_versions: TrlVersions | None = None
    """Set if the version of TRL, which no file states, decides the loss."""
    chunks: Sequence[int] | None = None
    """As in `Setup`; needed for a pipeline."""
    state_copies: int = 1
    """HSDP: the number of shard groups, where the file gives it instead of their size."""
    shards_within_nodes: bool = False
    """HSDP: whether each node is a shard group, whose size is known only with the GPUs."""
    nodes: Sequence[Node] = ()
    """In the order of their ranks."""
    gpus: int | None = None
    gpus_per_node: int | None = None
    batch_gpus: int | None = None
    """The GPUs that the file's own batch is computed from: usually its processes."""
    spread_gpus: int | None = None
    """The GPUs over which one process spreads the priced state, if it is known to have several."""
    places_own_model: bool = False
    """Whether plain Python or `swift` runs a job that has a device map or its own training loop."""
    step_time: float | None = None
    """Logged seconds per step, after the warm-up; infinite if a GPU ran out of memory."""
    peak_memory: float | None = None
    """Logged bytes on the fullest GPU."""
    is_available: Callable[[str], bool] = lambda _: True
    """Whether the user's version has a setting."""
    remarks: Sequence[Remark] = ()

    def changes(self, current: Setup, wanted: Setup) -> tuple[Change, ...]:
        """Return the edits that turn the file, which runs `current`, into one for `wanted`."""
        before = self.spell(current)
        after = self.spell(wanted)

        differing = [name for name in {**after, **before} if before.get(name) != after.get(name)]
        affected_groups = [group for group in self.groups if set(group) & set(differing)]
        related = [name for group in affected_groups for name in group]
        required = [name for name in self.required if name in after]
        candidates = dict.fromkeys([*differing, *related, *required, *self.harmful])

        # A differing setting changes the training if the new layout alone does not explain it.
        layout_only = self.spell(_with_same_training(wanted, current))
        changing_training = {name for name in differing if layout_only.get(name) != after.get(name)}
        if wanted.layout.recipe.master_weights and not current.layout.recipe.master_weights:
            changing_training.add("fsdp")  # With mixed precision, FSDP adds the master weights.
        changing_training.update(name for name in self.changing_training if name in after)

        # A setting on which both setups agree can only be judged by its name.
        only_required = set(required) - set(differing)
        changing_training.update(filter(_TRAINING_SETTINGS.search, only_required))
        if wanted.layout.global_batch != self.own_batch(current.layout.data):
            changing_training.update(name for name in candidates if "accumulation_steps" in name)

        # Several settings may share one argument of a script, which changes the training if any of
        # them does.
        is_marked: dict[Change, bool] = {}
        for name in sorted(candidates, key=_importance):
            change = self._change(name, after.get(name))
            if change.old != change.new:
                edit = self.restyle(name, change, after)
                is_marked[edit] = is_marked.get(edit, False) or name in changing_training
        edits = [
            edit.model_copy(update={"changes_training": mark}) for edit, mark in is_marked.items()
        ]
        return (*self.relaunch(wanted), *edits)

    def own_batch(self, data: int) -> int:
        """Return the batch of the file's layout; `data` replicas run it unless the file says."""
        layout = self.layout
        if self.batch_gpus:
            data = max(self.batch_gpus // (layout.tensor * layout.context * layout.pipeline), 1)
        return replace(layout, data=data).global_batch

    def _change(self, name: str, new: str | None) -> Change:
        """Return the change of a setting to `new`, at the place where it stands or belongs."""
        old: str | None = None
        line: int | None = None
        if name in self.written:
            setting = self.written[name]
            old, line, file = setting.value, setting.line, setting.file
        else:
            prefix = name.split(".")[0]
            file = self.files.get(prefix)

        # Within its own file, the setting `deepspeed.bf16.enabled` is called `bf16.enabled`.
        name_without_prefix = name.split(".", 1)[-1]
        return Change(
            name=name_without_prefix if file else name,
            old=old,
            new=new,
            file=file,
            line=line,
            needs_upgrade=old is None and not self.is_available(name),
        )


def _with_same_training(wanted: Setup, current: Setup) -> Setup:
    """Return `wanted` with the sequence length and the `_TRAINING_FIELDS` of `current`."""
    fields = {name: getattr(current.layout.recipe, name) for name in _TRAINING_FIELDS}
    return wanted._replace(sequence=current.sequence, layout=wanted.layout.with_recipe(**fields))


def _importance(name: str) -> list[bool]:
    """Return a sort key: a match with an earlier pattern sorts first, as `False` < `True`."""
    return [not re.search(pattern, name) for pattern in _BY_IMPORTANCE]
