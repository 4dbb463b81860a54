"""The answer of a baseline, with an infeasible plan to report on if it has found no other."""

from dataclasses import replace

from planner.models.heterogeneous_training.input.pipeline_plan import Host, PipelinePlan, Stage
from planner.solvers.contract import Answer
from planner.solvers.heterogeneous_training.search.layouts.search import LayoutSearch
from planner.solvers.heterogeneous_training.search.profiles.state import ProfileSearch


def baseline_answer(
    search: ProfileSearch | LayoutSearch, fallback: PipelinePlan | None = None
) -> Answer:
    """Return the answer of a baseline's search.

    If the search ran to its end with neither a plan nor a proof of infeasibility, the answer gets
    an infeasible plan, whose violations can be reported: `fallback`, or else a single stage on the
    largest cluster.
    """
    answer = search.answer()
    if answer.plan or answer.infeasible or answer.stopped_by:
        return answer

    view = search.view
    largest = max(view.clusters, key=lambda cluster: cluster.gpus)
    only_stage = Stage(
        hosts=(Host(cluster=largest.name),), layers=view.layers, tensor=view.tensors[-1]
    )
    plan = fallback or PipelinePlan(
        micro_batch=view.micro_batches[0], sharded_optimizer=view.shardings[0], stages=(only_stage,)
    )
    return replace(
        answer, plan=plan, notes=("This baseline finds no plan that meets the constraints.",)
    )
