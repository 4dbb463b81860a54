"""First come, first served, with an exact test: a demand is refused only if it cannot be added.

The published pipeline tests with a list scheduler instead and so refuses demands that would fit.
Accepting all that fits is no way to the best schedule: an early demand may keep out better ones.
"""

from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.proofs.scope import searched
from planner.solvers.contract import Answer, Run
from planner.solvers.entanglement_scheduling.admission_queue import Queue
from planner.solvers.entanglement_scheduling.answers import CPSAT, answer_for, unqualified
from planner.solvers.entanglement_scheduling.bounds.prices import first_proof


def solve(instance: EntanglementScheduling, run: Run) -> Answer:
    """Return the schedule that admits each demand that fits beside those before it.

    Mandatory demands come first, since a schedule without them is none.
    """
    view = instance.view
    proof = first_proof(view, run)
    if proof.infeasible:
        return Answer(infeasible=True, certificate=proof.certificate)
    queue = Queue(view, run, proof)
    waiting = sorted(queue.jobs.jobs, key=lambda job: (not job.mandatory, job.demand))
    for place, job in enumerate(waiting):
        if run.stopping() is not None:
            break
        queue.offer(job, len(waiting) - place)
        if queue.infeasible:
            return Answer(
                infeasible=True,
                solver=CPSAT,
                solver_scope=searched(view),
                backends=queue.backends,
            )
    proof = unqualified(view, queue.room.starts, proof, run)
    return answer_for(view, queue.room.starts, proof, **queue.told())
