"""The records that `train` returns: a `TrainingSummary`, and the alternatives and advice in it."""

from typing import Any, cast

from pydantic import Field

from planner.api.training.launching import export_refusal, has_exportable_plan, why_unlaunchable
from planner.api.training.summary.outline import outline, plan_outline
from planner.api.training.summary.text import text, write_outline
from planner.models.base.record import Record
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.results.instance import instance_of
from planner.results.notes import NoteKind
from planner.results.result import Result
from planner.results.writing.notebook import as_html

DAY = 86_400
"""Seconds."""


class RunnerUp(Record):
    """A plan that differs from the chosen one in kind; `evaluate` takes it."""

    plan: PipelinePlan
    step_time: float
    """Predicted seconds."""


class Enough(Record):
    """The fewest GPUs with which a plan was found; beyond one node, in whole nodes."""

    gpus: int
    """Of all pools."""
    pool: str
    """The pool that grew."""
    nodes: int
    """Its new size."""
    argument: str | None = None
    """The same as a value of `gpus`, where the question had one."""


class Remedy(Record):
    """A change of the job or of its GPUs, and the verified plan after it."""

    label: str
    """The change in a few words, such as `LoRA`."""
    job: dict[str, Any]
    """The fields of `job` that change."""
    changes_training: bool
    """Whether the trained model differs, beyond the order of rounding."""
    result: Result
    command: str | None
    """The `planner train` command; `None` if the model or the cluster was given as an object."""
    launch_refusal: str | None = None
    """If the plan has no launch file: why."""
    unpinned: tuple[str, ...] = ()
    """The fields of `search` that are removed."""

    @property
    def adds_gpus(self) -> bool:
        """Whether the GPUs change, and nothing else."""
        return not self.job and not self.unpinned


class TrainingSummary(Record):
    """A training plan with what surrounds it; `print` shows it as `planner train` does."""

    result: Result
    """The plan as an ordinary result, for `verify`, `explain`, `export` and `save`."""
    fastest: Result | None = None
    """The fastest plan, if `search.simplest_within` chose another."""
    simplest: RunnerUp | None = None
    """The simplest plan within 2 % of the fastest, if it is simpler than the chosen one."""
    instance_text: str = Field(repr=False)
    """The question as a YAML file, for which `solve` gives the same plan."""
    assumptions: tuple[str, ...]
    """About nodes, network and software, one sentence each."""
    tokens: float | None = None
    """Of the whole training run, if they were given."""
    runners_up: tuple[RunnerUp, ...] | None = None
    """The best of other kinds, in order; `None` without a plan, or if the run was stopped."""
    idle: str | None = None
    """Which GPUs the plan leaves out, and a nearby batch that uses them or is clearly faster."""
    enough: Enough | None = None
    """If nothing fits: what would."""
    mixing: str | None = None
    """If the plan uses several kinds of GPU: what it gains over the fastest kind alone."""
    launch_refusal: str | None = None
    """If the launch file of the job's framework cannot be written: why."""
    remedies: tuple[Remedy, ...] = ()
    """If nothing fits: the smallest changes that do. Otherwise a framework that can launch the
    model if this one cannot, and the features that gain more than the expected error."""
    launch_advice: str | None = None
    """If only another framework can launch the model, but has no plan: which one."""
    next_command: str | None = None
    """The `planner train` command that removes the `search` that is in the way, or that moves the
    job to a framework that can launch it."""
    is_cut_short: bool = False
    """Whether the time limit ended the search for runners-up or advice."""

    @property
    def days(self) -> float | None:
        """Days that `tokens` take, without checkpoints, evaluations and restarts."""
        rate = self.result.metrics.get("tokens_per_second")
        if self.tokens is None or not isinstance(rate, float):
            return None
        return self.tokens / rate / DAY

    def __str__(self) -> str:
        # `performance` exists only for a feasible plan, whose text is short: it leaves out asides.
        return text(outline(self), is_short=self.result.performance is not None).rstrip()

    def plan_text(self) -> str:
        """Return the beginning of the printed summary, which does not depend on the advice."""
        return text(plan_outline(self), is_short=self.result.performance is not None)

    def __repr__(self) -> str:
        return f"<TrainingSummary {self.result.summary}>"

    def _repr_html_(self) -> str:
        """Return the tables that Jupyter shows."""
        return as_html(write_outline, outline(self))


def launch_refusal(result: Result) -> str | None:
    """Return the cause if the export for the job's framework refuses a plan."""
    if not has_exportable_plan(result):
        return None
    if sentence := why_unlaunchable(cast("HeterogeneousTraining", instance_of(result))):
        return sentence
    if refusal := export_refusal(result):
        return f"{NoteKind.LAUNCH_REFUSAL}: {refusal.reason.rstrip('.')}."
    return None
