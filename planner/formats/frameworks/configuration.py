"""A training configuration as it was read, and the changes that lead from it to another plan."""

import os
import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal, NamedTuple

from planner.models.base.record import Record
from planner.models.costs.layout import Layout
from planner.models.descriptions.transformer import Transformer

RemarkKind = Literal["assumed", "unresolved", "unpriced", "unsupported"]
Quantity = Literal["memory", "time"]

FULL_LENGTH = (
    "the mean sample length is unknown, so times are the worst case; give `--mean-sequence`"
)
NO_LAUNCHER = (
    "the launcher is unknown, so DDP is assumed; give `--define accelerate_config=FILE`, "
    "or `ddp`, `zero3` or `fsdp2`"
)
SAMPLE_LIMIT = "the data may have fewer samples; give `--samples`"
UNKNOWN = "unknown setting"
_BY_IMPORTANCE = (
    "adapter|lora_|peft|finetuning|[48]bit|quant|dtype",
    "parallel.size",
    "pipeline|fsdp|deepspeed|distributed|shard",
    "checkpoint|recompute",
    "batch.size",
    "accumulation_steps|overlap-grad|plugins",
)
"""Patterns of the settings whose changes are listed first."""
_RESULT_FIELDS = (
    "adapter",
    "frozen_precision",
    "quantised_experts",
    "optimizer",
    "master_weights",
    "precision",
)
"""The fields of a job that change the trained model."""
_RESULT_SETTINGS = re.compile("_len|dtype|adapter|^optim|[48]bit|accumulation_steps")
"""The settings that do so where they differ from the file in its own layout."""


class Remark(Record):
    """Something in a file that the prediction does not follow exactly."""

    kind: RemarkKind
    """`assumed`: not stated. `unresolved`: stated, but its value is unknown. `unpriced`: may change
    time or memory. `unsupported`: no prediction is possible, so the file is refused."""
    text: str
    file: str | None = None
    line: int | None = None
    affects: tuple[Quantity, ...] = ()
    """What may be wrong by more than the model's error; the verdict then starts with this remark.
    With `memory`, no edit spends memory. With `time`, none is proposed for speed."""
    memory_factors: tuple[tuple[str, float], ...] = ()
    """Known errors: the multiple of a metric, such as `peak_memory`, that a run may need."""
    is_premise: bool = False
    """Whether it says which job is judged; the verdict starts with these too."""

    def __str__(self) -> str:
        return self.text + _place(self.file, self.line)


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

    @property
    def setting(self) -> str:
        """The new setting as the file would hold it: a flag, a variable or a key."""
        if self.name.startswith("--"):
            return shlex.join([self.name, *shlex.split(self.new or "")])
        if self.name.endswith("="):
            return f"{self.name}{self.new}"
        form = "export {}={}" if self.name.isupper() else "{}: {}"
        return form.format(self.name, self.new)

    def __str__(self) -> str:
        return self._instruction() + " (changes the training result)" * self.changes_training

    def _instruction(self) -> str:
        if self.new is None:
            return f"remove {self.name}{_place(self.file, self.line)}"
        if self.old is None:
            note = " (needs a newer version)" * self.needs_upgrade
            return f"add {self.setting}{_place(self.file, self.line)}{note}"
        return f"set {self.setting} instead of {self.old}{_place(self.file, self.line)}"


def _place(file: str | None, line: int | None) -> str:
    parts = [*([Path(file).name] if file else []), *([f"line {line}"] if line else [])]
    return f" ({', '.join(parts)})" if parts else ""


class Node(NamedTuple):
    """A node as an exported launch script describes it."""

    pool: str
    gpu: str
    gpus: int
    ranks: tuple[int, ...] = ()
    """Those of its GPUs, if the script renumbers them."""


class Written(NamedTuple):
    """The value of a setting as text, and where it stands."""

    value: str
    line: int | None = None
    file: str | None = None
    """Only if it is another file than the one that was given."""


class Setup(NamedTuple):
    """A job in one layout: what a file's settings must express."""

    model: Transformer
    sequence: int
    layout: Layout
    """Its `recipe` holds the fields of the job."""
    chunks: Sequence[int]
    """Layers of each pipeline chunk, in the order of the model."""


@dataclass(frozen=True, kw_only=True)
class Supplied:
    """What the user gives beside the file."""

    values: Mapping[str, str] = field(default_factory=dict)
    """Variables and settings by name; they replace those of the file."""
    model: Transformer | None = None
    """Replaces the file's model, which then need not be readable."""
    batch: int | None = None
    sequence: int | None = None
    data: Mapping[str, Any] = field(default_factory=dict)
    """Fields of `Job` that describe the data, not yet validated."""
    gpus: int | None = None
    root: str | Path | None = None
    """If set, no file outside this folder is read, and nothing is downloaded."""

    @property
    def has_one_gpu(self) -> bool:
        """Whether Trainer ignores FSDP, which also changes the width of the weights."""
        return self.gpus == 1

    def may_read(self, path: Path) -> bool:
        """Return whether a path is that of a file within `root`."""
        is_file = os.path.isfile(path)  # noqa: PTH113  `Path.is_file` raises for a long name.
        root = None if self.root is None else Path(self.root).resolve()
        return is_file and (root is None or path.resolve().is_relative_to(root))

    def locate(self, target: Path, origin: Path) -> Path | None:
        """Find a file that `origin` names, relative to the unknown launch directory."""
        bases = *origin.resolve().parents, Path()
        candidates = [*(base / target for base in bases), origin.parent / target.name]
        return next((x for x in candidates if self.may_read(x) and not x.samefile(origin)), None)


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
    """`data` follows from the GPUs, and `recipe` from `job`. `micro_batches`, the gradient
    accumulation, counts only if `job` has no `global_batch`."""
    spell: Callable[[Setup], Mapping[str, str]]
    """Returns a setup as settings of the program, with values as in `Change`."""
    written: Mapping[str, Written]
    """The settings in the file, named as by `spell`."""
    restyle: Callable[[str, Change, Mapping[str, str]], Change] = lambda _, change, __: change
    """Returns the change of a setting as a script writes it, given all settings after the edits."""
    groups: Sequence[Sequence[str]] = ()
    """Settings that decide one thing together: if one changes, all are set as by `spell`."""
    files: Mapping[str, str | None] = field(default_factory=dict)
    """Linked files, by the part of their settings' names before the first dot."""
    required: Sequence[str] = ()
    """Settings of `spell` that the prediction assumes, whatever the file says."""
    harmful: Sequence[str] = ()
    """Settings that slow the file's layout down. The prediction assumes that they are removed."""
    improvements: Mapping[str, Any] = field(default_factory=dict)
    """Fields of `Job` for the recommended plan: switches that leave the training result alone."""
    search: Mapping[str, Any] = field(default_factory=dict)
    """Fields of `search` that keep the recommended plan to what `spell` can express."""
    sharded_job: Mapping[str, Any] = field(default_factory=dict)
    """Fields of `Job` that change if the file is sharded, which `search` therefore excludes."""
    is_fp16: bool = False
    """`job` then has `bf16`, which costs the same."""
    chunks: Sequence[int] | None = None
    """As in `Setup`; needed for a pipeline."""
    state_copies: int = 1
    """HSDP: the number of shard groups, where the file gives it instead of their size."""
    nodes: Sequence[Node] = ()
    """In the order of their ranks."""
    gpus: int | None = None
    gpus_per_node: int | None = None
    step_time: float | None = None
    """Logged seconds per step, after the warm-up; infinite if a GPU ran out of memory."""
    peak_memory: float | None = None
    """Logged bytes on the fullest GPU."""
    is_available: Callable[[str], bool] = lambda _: True
    """Whether the user's version has a setting."""
    remarks: Sequence[Remark] = ()

    def changes(self, current: Setup, wanted: Setup) -> tuple[Change, ...]:
        """Return the edits that turn the file, which runs `current`, into one for `wanted`."""
        before, after = self.spell(current), self.spell(wanted)
        differing = [name for name in {**after, **before} if before.get(name) != after.get(name)]
        related = [name for group in self.groups if set(group) & set(differing) for name in group]
        required = [name for name in self.required if name in after]
        candidates = [*differing, *related, *required, *self.harmful]
        names = sorted(dict.fromkeys(candidates), key=_importance)
        kept = {name: getattr(current.layout.recipe, name) for name in _RESULT_FIELDS}
        layout = wanted.layout.with_recipe(**kept)
        same_result = self.spell(wanted._replace(sequence=current.sequence, layout=layout))
        marked = {name for name in differing if same_result.get(name) != after.get(name)}
        if wanted.layout.recipe.master_weights > kept["master_weights"]:
            marked.add("fsdp")  # With mixed precision, it brings master weights.
        marked |= {x for x in required if x not in differing and _RESULT_SETTINGS.search(x)}
        changes = {x: self._change(x, after.get(x), is_marked=x in marked) for x in names}
        styled = (self.restyle(name, x, after) for name, x in changes.items() if x.old != x.new)
        return tuple({str(each): each for each in styled}.values())

    def _change(self, name: str, new: str | None, *, is_marked: bool) -> Change:
        old, line, file = self.written.get(name, (None, None, self.files.get(name.split(".")[0])))
        key = name.split(".", 1)[-1] if file else name
        is_absent = old is None and not self.is_available(name)
        return Change(
            name=key,
            old=old,
            new=new,
            file=file,
            line=line,
            needs_upgrade=is_absent,
            changes_training=is_marked,
        )


def _importance(name: str) -> list[bool]:
    return [not re.search(pattern, name) for pattern in _BY_IMPORTANCE]
