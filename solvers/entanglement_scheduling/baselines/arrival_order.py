"""First-come, first-served admission control with an exact CP-SAT feasibility test.

The published pipeline tests with a list scheduler, and so rejects demands that would fit. Even the
exact test is not optimal, since an early demand may block more valuable ones.
"""

from planner.models.entanglement_scheduling.evaluation.scope import search_scope
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.solvers.contract import Answer, Run
from planner.solvers.entanglement_scheduling.common.answers import CPSAT, answer_for, widen_scope
from planner.solvers.entanglement_scheduling.common.root_bounds import root_bound
from planner.solvers.entanglement_scheduling.search.timetable.admission_control import (
    AdmissionControl,
)


def solve(instance: EntanglementScheduling, run: Run) -> Answer:
    """Return the schedule that admits each demand that fits beside those before it.

    Mandatory demands come first, since a schedule without them is infeasible.
    """
    view = instance.view
    proof = root_bound(view, run)
    if proof.infeasible:
        return Answer(infeasible=True, certificate=proof.certificate)

    admission = AdmissionControl(view, run, proof)
    waiting = sorted(admission.jobs.jobs, key=lambda job: (not job.mandatory, job.demand))
    for index, job in enumerate(waiting):
        if run.stopping() is not None:
            break
        admission.try_admit(job, len(waiting) - index)
        if admission.infeasible:
            return Answer(
                infeasible=True,
                solver=CPSAT,
                solver_scope=search_scope(view),
                backends=admission.backends,
            )

    proof = widen_scope(view, admission.schedule.starts, proof, run)
    return answer_for(view, admission.schedule.starts, proof, **admission.answer_fields())
