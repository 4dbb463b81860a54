"""Minimax choice of edits: no plan is proposed that is worse for some value of what is unknown."""

from collections.abc import Sequence
from itertools import product
from typing import cast

from planner.api.training.diagnosis_record import Diagnosis, Proposal
from planner.api.training.diagnosis_text import error_of, training_instance
from planner.formats.frameworks.configuration import FULL_LENGTH, NO_LAUNCHER, Remark
from planner.models.descriptions.job import Recipe
from planner.models.heterogeneous_training.evaluate import evaluate
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.view import View
from planner.results.result import Result
from planner.solvers.heterogeneous_training.search.layouts.narrowing import narrowed

MEAN_LENGTHS = (32, 128, 512, 2048, 8192)
"""Tokens per sample at which plans are compared if the mean is unknown."""
_NEGLIGIBLE = 0.005


class Caution:
    """Compares plans with the file's own, in the figures that its remarks leave uncertain."""

    def __init__(self, current: Result, remarks: Sequence[Remark]) -> None:
        self.plan = cast("PipelinePlan", current.plan)
        self.doubts = {quantity for each in remarks for quantity in each.affects}
        self.lacks_mean = any(each.text == FULL_LENGTH for each in remarks)
        self.own = self._figures(self._views(current), self.plan) if current.value else {}

    def regret(self, result: Result) -> float:
        """Return the largest ratio of such a figure to the file's, and at least 1."""
        if not (self.own and result.value):
            return 1.0
        return self._regret(self._views(result), cast("PipelinePlan", result.plan))

    def slowdown(self, result: Result) -> str:
        """Return the largest loss of time against the file, and the samples that cause it."""
        times = _times(self._views(result), cast("PipelinePlan", result.plan))
        losses = [(times[x] / self.own[x] - 1, x) for x in times if x in self.own]
        loss, samples = max(losses, default=(0, ""))
        return f"a step takes {100 * loss:.0f} % longer if {samples}" if loss > _NEGLIGIBLE else ""

    def allows_speedup(self, proposal: Proposal) -> bool:
        """Return whether a gain depends neither on what is unknown nor on the user's code."""
        edits_code = any(str(each.file).endswith(".py") for each in proposal.changes or ())
        return not edits_code and "time" not in self.doubts and self.regret(proposal.result) == 1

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

    def _figures(self, views: Sequence[View], plan: PipelinePlan) -> dict[str, float]:
        figures = _times(views, plan)
        if "memory" in self.doubts:
            figures["memory"] = max(stage.memory for stage in Iteration(views[0], plan).stages)
        return figures

    def _regret(self, views: Sequence[View], plan: PipelinePlan) -> float:
        new = self._figures(views, plan)
        return max([1.0, *(round(new[x] / self.own[x], 6) for x in new if x in self.own)])


def _times(views: Sequence[View], plan: PipelinePlan) -> dict[str, float]:
    """Return the seconds per step of a job's variants, by a description of their samples."""
    times = {}
    for view in views[1:]:
        samples = "samples average" if view.training.sequence_variation else "all samples have"
        times[f"{samples} {view.training.mean_sequence:,.0f} tokens"] = Iteration(view, plan).time
    return times


def unless_launcher_decides(found: Diagnosis) -> Diagnosis:
    """Withdraw all edits of a file if its unknown launcher may shard it, and so make it fit."""
    others = [each for each in found.remarks if each.text != NO_LAUNCHER]
    # The other programs start their own processes, and usually have the sharding in the file.
    is_unknown = len(others) < len(found.remarks) and found.program.startswith(("TRL", "Trainer"))
    if not (is_unknown and found.corrected.violations):
        return found
    plan, own = found.summary.result.plan, cast("PipelinePlan", found.current.plan)
    fits_unsharded = isinstance(plan, PipelinePlan) and plan.effective_sharding == "none"
    sharded = own.model_copy(update={"sharding": "parameters"})
    instance = narrowed(training_instance(found.current), {"sharding": ("parameters",)})
    needs_edits = fits_unsharded and evaluate(instance, sharded).violations
    remarks = (Remark(kind="assumed", text=NO_LAUNCHER, is_premise=True), *others)
    edits = {} if needs_edits else {"recommended": None, "repair": None, "remedies": ()}
    return found.model_copy(update={"remarks": remarks, **edits})
