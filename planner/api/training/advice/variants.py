"""Variants of a training job: a change of its fields, and a verified plan for the changed job.

`remedies` (changes that make a job fit) and `speedups` (features that make it faster) both build on
these steps. The search for a layout never makes such changes itself: some alter the trained model,
and others need further software.
"""

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from planner.api.training.command import command
from planner.api.training.job_changes import new_framework_label
from planner.api.training.pins import pins_of
from planner.api.training.question import Question
from planner.api.training.summary.records import Remedy, launch_refusal
from planner.loading.validation.notes import without_notes
from planner.models.base.errors import InputError
from planner.models.descriptions.job import Recipe
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.results.judge import Circumstances, judge
from planner.results.result import Result
from planner.solvers.contract import Answer, Run
from planner.solvers.heterogeneous_training.search.layouts.method import quick_search
from planner.solvers.heterogeneous_training.search.layouts.narrowing import (
    narrowed,
)

SEARCH_STEPS = 300_000
"""The effort of the search for one variant, in steps of about a microsecond."""


class Change(NamedTuple):
    """New values for some fields of `job`."""

    label: str
    """Without any change of framework, which `applied_to` adds."""
    job: Mapping[str, Any]
    changes_training: bool = False
    """Whether the trained model differs, beyond the order of rounding."""
    unpinned: tuple[str, ...] = ()
    """The fields of `search` that it removes."""

    def plus(self, other: "Change") -> "Change":
        """Return both changes as one."""
        changes_training = self.changes_training or other.changes_training
        return Change(f"{self.label} + {other.label}", {**self.job, **other.job}, changes_training)

    def applied_to(self, instance: HeterogeneousTraining) -> "Change":
        """Return the change with what it implies: the new framework's name, and the lost pins."""
        if "framework" not in self.job:
            return self
        framework = new_framework_label(instance.view.training, self.job)
        label = " in ".join(filter(None, (self.label, framework)))
        return self._replace(label=label, unpinned=pins_of(instance))


FUSED_LOSS = Change("fused loss", {"loss": "fused"})
FUSED_KERNELS = Change("Liger kernels", {"kernels": "fused"})


def missing_fusions(training: Recipe) -> Iterator[Change]:
    """Yield the fused kernels of Hugging Face's Trainer that a job does not use yet."""
    # No setting changes the loss of a preference trainer, such as that for DPO.
    if training.effective_loss != "fused" and not training.preference:
        yield FUSED_LOSS

    # Other frameworks have fused kernels of their own, which a job loses when it moves to Trainer.
    if training.effective_kernels != "fused" or not training.uses_trainer:
        yield FUSED_KERNELS


def valid_instance(question: Question) -> HeterogeneousTraining | None:
    """Return the instance of a variant; `None` if the change contradicts the job's options."""
    try:
        with without_notes():
            return question.instance()
    except InputError:
        return None


def briefly_solved(
    instance: HeterogeneousTraining, run: Run, cutoff: float = float("inf"), **search: object
) -> Result | None:
    """Return a verified plan whose step takes less than `cutoff` seconds, or `None`.

    No lower bound is proved. `search` has fields of `instance.search` that restrict the layouts.
    """
    searched = narrowed(instance, search) if search else instance
    plan = quick_search(searched, run, SEARCH_STEPS, cutoff).solution
    if plan is None:
        return None
    return verified(instance, plan)


def first_brief_result(instance: HeterogeneousTraining, run: Run) -> Result | None:
    """Return a verified plan with the largest reserve for uneven expert load that fits."""
    for attempt in instance._attempts():
        if result := briefly_solved(attempt, run):
            return result
    return None


def verified(instance: HeterogeneousTraining, plan: PipelinePlan) -> Result:
    """Return the evaluated result of a plan that the layout search has found."""
    return judge(instance, Answer(plan=plan), Circumstances(method="chain"))


def as_remedy(question: Question, change: Change, result: Result | None) -> Remedy | None:
    """Return the record of a change, or `None` without a plan; `question` includes the change."""
    if result is None or result.value is None:
        return None
    refusal = launch_refusal(result)
    return Remedy(
        **change._asdict(), result=result, command=command(question), launch_refusal=refusal
    )
