"""Minimax choice of edits: no plan is proposed that is worse for some value of what is unknown."""

from collections.abc import Sequence
from itertools import product
from typing import cast

from planner.api.training.diagnosis_record import Diagnosis
from planner.api.training.diagnosis_text import error_of, training_instance
from planner.formats.frameworks.configuration import FULL_LENGTH, NO_LAUNCHER, Remark
from planner.models.descriptions.job import Recipe
from planner.models.heterogeneous_training.evaluate import evaluate
from planner.models.heterogeneous_training.iteration import Iteration
from planner.models.heterogeneous_training.plan import PipelinePlan
from planner.models.heterogeneous_training.view import View
from planner.results.result import Result

MEAN_LENGTHS = (32, 128, 512, 2048, 8192)
"""Tokens per sample at which plans are compared if the mean is unknown."""


class Caution:
    """Compares plans with the file's own, in the figures that its remarks leave uncertain."""

    def __init__(self, current: Result, remarks: Sequence[Remark]) -> None:
        self.plan = cast("PipelinePlan", current.plan)
        self.doubts = {quantity for each in remarks for quantity in each.affects}
        self.lacks_mean = any(each.text == FULL_LENGTH for each in remarks)
        self.own = self._figures(self._views(current), self.plan) if current.value else []

    def regret(self, result: Result) -> float:
        """Return the largest ratio of such a figure to the file's, and at least 1."""
        if not (self.own and result.value):
            return 1.0
        return self._regret(self._views(result), cast("PipelinePlan", result.plan))

    def allows(self, remedy: Result, best: Result) -> bool:
        """Return whether a changed job can be offered beside the result for the file's job."""
        job, own = (training_instance(each).view.training for each in (remedy, best))
        if job.preference and job.loss != own.loss:
            return False  # No setting changes the loss of a preference trainer.
        return not best.value or ("time" not in self.doubts and self.regret(remedy) == 1)

    def safest(self, result: Result) -> PipelinePlan | None:
        """Return the fastest plan of least regret for a result's job, in the file's degrees."""
        instance, views = training_instance(result), self._views(result)
        view, ranked = instance.view, {}
        choices = product(view.micro_batches, view.recomputes, view.ranges.shardings)
        for micro_batch, recompute, sharding in choices:
            stages = tuple(x.model_copy(update={"recompute": recompute}) for x in self.plan.stages)
            plan = self.plan.model_copy(update={"micro_batch": micro_batch, "stages": stages})
            margin = 1.0
            if sharding != plan.sharding:  # It takes many edits, so it must be clearly faster.
                plan = plan.model_copy(update={"sharding": sharding, "shard_group": None})
                margin += error_of(result)
            found = evaluate(instance, plan)
            if found.objective.value and not found.violations:
                ranked[self._regret(views, plan), margin * found.objective.value] = plan
        return ranked[min(ranked)] if ranked else None

    def _views(self, result: Result) -> list[View]:
        """Return the job of a result, followed by its variants with shorter samples."""
        view = training_instance(result).view
        own = view.training
        lengths = [x for x in MEAN_LENGTHS if self.lacks_mean and x < view.prices.sequence]
        lengths += [own.mean_sequence] if own.mean_sequence and not own.packing else []
        # The default variation is a guess, so a plan must not rely on the padding that it saves.
        spreads = {own.sequence_variation}
        spreads |= {0.0} if own.sequence_variation == Recipe().sequence_variation else set()
        jobs = (
            own.model_copy(update={"mean_sequence": mean, "sequence_variation": spread})
            for mean, spread in product(lengths, sorted(spreads))
        )
        return [view, *(view.with_fields(training=job, measurements=()) for job in jobs)]

    def _figures(self, views: Sequence[View], plan: PipelinePlan) -> list[float]:
        full, *shorter = (Iteration(view, plan) for view in views)
        memory = [max(stage.memory for stage in full.stages)] if "memory" in self.doubts else []
        return [*memory, *(step.time for step in shorter)]

    def _regret(self, views: Sequence[View], plan: PipelinePlan) -> float:
        pairs = zip(self._figures(views, plan), self.own, strict=False)
        return max([1.0, *(round(new / own, 6) for new, own in pairs)])


def unless_launcher_decides(found: Diagnosis) -> Diagnosis:
    """Withdraw all edits of a file that needs sharding, which its unknown launcher may provide."""
    others = [each for each in found.remarks if each.text != NO_LAUNCHER]
    # The other programs start their own processes, and usually have the sharding in the file.
    is_unknown = len(others) < len(found.remarks) and found.program.startswith(("TRL", "Trainer"))
    plan = found.summary.result.plan
    fits_unsharded = isinstance(plan, PipelinePlan) and plan.effective_sharding == "none"
    if not (is_unknown and found.corrected.violations):
        return found
    remarks = (Remark(kind="assumed", text=NO_LAUNCHER, is_premise=True), *others)
    edits = {} if fits_unsharded else {"recommended": None, "repair": None, "remedies": ()}
    return found.model_copy(update={"remarks": remarks, **edits})
