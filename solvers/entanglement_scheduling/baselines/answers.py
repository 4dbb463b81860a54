"""Conversion of a baseline's schedules to an answer: plan, objective and a bound valid for it.

The baselines schedule periodic tasks, each of which is one demand with one protocol. A preemptive
baseline may pause a protocol, so that a repetition runs in several pieces.
A *rigid* task has no protocol (its `candidate` is `None`), as the input gives its qubit usage.

The *root bound* is the best bound without branching, such as that of the utilisation LP, which
limits the mean use of each pool of qubits. It covers only non-preemptive plans of the candidate
protocols, which the planner has computed for each demand. A baseline that preempts, or that brings
its own protocols, gets the weaker `general_certificate`.
"""

import math

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.artefacts import Certificate
from planner.models.entanglement_scheduling.compiled.network import COMMUNICATION_POOLS
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import PreemptedPlan
from planner.models.entanglement_scheduling.proofs.certificate import (
    NodeUseCertificate,
    UtilisationCertificate,
)
from planner.models.entanglement_scheduling.proofs.node_use import node_use_bound
from planner.models.entanglement_scheduling.proofs.utilisation import alternatives_of, dual_bound
from planner.models.entanglement_scheduling.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.entanglement_scheduling.baselines.pieces import Execution
from planner.solvers.entanglement_scheduling.common.edf.admission import AdmissionResult
from planner.solvers.entanglement_scheduling.common.edf.plans import (
    ScheduledTask,
    protocol_column,
    schedule_of,
    scheduled_tasks,
)
from planner.solvers.entanglement_scheduling.common.edf.tasks import PeriodicTask
from planner.solvers.entanglement_scheduling.common.root_bounds import (
    NO_BOUND,
    CertifiedBound,
    root_bound,
)


def non_preemptive_answer(
    instance: EntanglementScheduling, admitted: AdmissionResult[int], run: Run
) -> Answer:
    """Return the answer for a non-preemptive schedule, or the root proof of infeasibility."""
    view = instance.view
    proof = proof_of(instance, run)
    if proof.infeasible:
        return Answer(infeasible=True, certificate=proof.certificate)

    tasks = [row.task for row in scheduled_tasks(admitted)]
    certificate = proof.certificate
    if not all(_uses_candidate(view, task) for task in tasks):
        certificate = general_certificate(view, certificate)

    # If admission was stopped early, the plan depends on how far it had got by then.
    return Answer(
        plan=schedule_of(view, admitted),
        objective=_objective(instance, tasks, [task.length for task in tasks]),
        certificate=certificate,
        stopped_by=run.stopping() if admitted.is_stopped else None,
        deterministic=not admitted.is_stopped,
    )


def preemptive_answer(
    instance: EntanglementScheduling, admitted: AdmissionResult[Execution], run: Run
) -> Answer:
    """Return the answer for a preemptive schedule.

    An `Execution` lists the pieces of one repetition as (begin, end, start). A piece runs the
    protocol's own slots from begin up to end, and does so from the schedule's slot start on.
    """
    view = instance.view
    proof = proof_of(instance, run)
    scheduled = scheduled_tasks(admitted)
    tasks = [entry.task for entry in scheduled]

    # A row of the plan is one admitted task. The five columns have an entry for each piece.
    columns = [_piece_columns(view, row, entry) for row, entry in enumerate(scheduled)]
    no_pieces = np.zeros((5, 0), np.int64)  # Gives five empty columns if no task is admitted.
    row, repetition, begin, end, start = np.concatenate([no_pieces, *columns], axis=1)
    protocol, protocols = protocol_column(tasks)  # `protocol` has each row's index in `protocols`.
    plan = PreemptedPlan(
        demand=np.array([task.index for task in tasks], dtype=np.int64),
        row=row,
        repetition=repetition,
        begin=begin,
        end=end,
        start=start,
        protocol=None if view.is_rigid else protocol,
        protocols=protocols,
    )

    latencies = [max(map(_makespan, entry.repetitions)) for entry in scheduled]
    # The proof of infeasibility may not hold under preemption.
    certificate = None if proof.infeasible else general_certificate(view, proof.certificate)
    return Answer(
        plan=plan,
        objective=_objective(instance, tasks, latencies),
        certificate=certificate,
        stopped_by=run.stopping() if admitted.is_stopped else None,
        deterministic=not admitted.is_stopped,
    )


def _uses_candidate(view: View, task: PeriodicTask) -> bool:
    """Return whether a task is rigid, or its protocol is among the candidates of its demand."""
    if task.candidate is None:
        return True
    protocol = task.candidate.protocol
    return any(candidate.protocol == protocol for candidate in view.candidates[task.index])


def _piece_columns(view: View, row: int, scheduled: ScheduledTask[Execution]) -> IntArray:
    """Return (row, repetition, begin, end, start) of the pieces of one task, (5, pieces)."""
    pieces = []
    for repetition, execution in enumerate(scheduled.repetitions):
        pieces += [(row, repetition, begin, end, start) for begin, end, start in execution]
    first_cycle = np.array(pieces, dtype=np.int64).T

    # The task's own schedule repeats after a cycle of `scheduled.hyperperiod` slots, and the whole
    # plan after `view.hyperperiod`. From cycle to cycle, only the repetition and the start advance.
    step = np.array([0, len(scheduled.repetitions), 0, 0, scheduled.hyperperiod])[:, None]
    cycles = view.hyperperiod // scheduled.hyperperiod
    return np.concatenate([first_cycle + cycle * step for cycle in range(cycles)], axis=1)


def _makespan(execution: Execution) -> int:
    """Return the slots from the start to the end of a repetition, including its pauses."""
    _, _, first_start = execution[0]
    begin, end, last_start = execution[-1]
    return last_start + end - begin - first_start


def _objective(
    instance: EntanglementScheduling, tasks: list[PeriodicTask], latencies: list[int]
) -> float | None:
    """Return the objective value of tasks whose longest repetitions take `latencies` slots.

    `None` leaves the value to the evaluator: the goodput of rigid tasks, and that of protocols
    that pause, which depends on how long their pairs wait.
    """
    demands = [instance.view.demands[task.index] for task in tasks]
    if instance.objective == "latency":
        return float(sum(latencies))
    if instance.objective == "demands":
        return float(len(tasks))
    if instance.objective == "weight":
        return math.fsum(demand.weight for demand in demands)
    if instance.objective == "throughput":
        return math.fsum(demand.rate for demand in demands)

    # Goodput is the rate of attempts times their success probability.
    has_pauses = any(latency > task.length for task, latency in zip(tasks, latencies, strict=True))
    if has_pauses or instance.view.is_rigid:
        return None
    candidates = [task.candidate for task in tasks if task.candidate is not None]
    pairs = zip(demands, candidates, strict=True)
    return math.fsum(demand.rate * candidate.quality.success for demand, candidate in pairs)


def proof_of(instance: EntanglementScheduling, run: Run) -> CertifiedBound:
    """Return the certified root bound, unless the run must stop."""
    return NO_BOUND if run.stopping() is not None else root_bound(instance.view, run)


def general_certificate(view: View, certificate: Certificate | None) -> Certificate | None:
    """Extend a utilisation certificate, with the same duals, to any protocol, even if preempted.

    The certificate has a dual variable (`price`) for each pool of qubits, and one for each clique,
    which is a set of demands that exclude each other.

    - For rigid tasks, preemption never reduces the qubit time, so the pools' duals remain valid.
      It may resolve a conflict, so the cliques are dropped.
    - Other demands may use a protocol that is no candidate. They get the node-use bound, which
      charges each demand the least qubit time that any protocol needs.
    """
    # Other kinds have no duals to reuse. Their bound is not reported for a plan outside its scope.
    if not isinstance(certificate, UtilisationCertificate):
        return certificate

    duals = certificate.price
    if view.is_rigid:
        no_clique_duals = np.zeros(0)
        value = dual_bound(view, duals, (), no_clique_duals, alternatives_of(view))
        return UtilisationCertificate(value=value, price=duals, clique_price=no_clique_duals)

    # Each node has a pool of communication qubits and one of storage qubits; keep the first.
    by_node = duals[COMMUNICATION_POOLS].copy()
    bound = node_use_bound(view, by_node)
    return None if bound is None else NodeUseCertificate(value=bound, price=by_node)
