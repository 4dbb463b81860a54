"""Conversion of a baseline's schedules to an answer: plan, objective and a bound valid for it."""

import math
from collections.abc import Sequence

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.artefacts import Certificate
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
    admitted_rows,
    protocol_column,
    schedule_of,
)
from planner.solvers.entanglement_scheduling.common.edf.tasks import PeriodicTask
from planner.solvers.entanglement_scheduling.common.utilisation_lp import (
    NO_BOUND,
    CertifiedBound,
    root_bound,
)


def non_preemptive_answer(
    instance: EntanglementScheduling, admitted: AdmissionResult[int], run: Run
) -> Answer:
    """Return the answer for a non-preemptive schedule, or the root proof of infeasibility."""
    view, proof, rows = instance.view, proof_of(instance, run), admitted_rows(admitted)
    if proof.infeasible:
        return Answer(infeasible=True, certificate=proof.certificate)
    tasks = [task for task, _, _ in rows]
    uses_candidates = all(task.candidate is None or _uses_candidate(view, task) for task in tasks)
    return Answer(
        plan=schedule_of(view, admitted),
        objective=_objective(instance, tasks, [task.length for task in tasks]),
        certificate=proof.certificate
        if uses_candidates
        else general_certificate(view, proof.certificate),
        stopped_by=run.stopping() if admitted.is_stopped else None,
        deterministic=not admitted.is_stopped,
    )


def preemptive_answer(
    instance: EntanglementScheduling, admitted: AdmissionResult[Execution], run: Run
) -> Answer:
    """Return the answer for a preemptive schedule."""
    view, proof, rows = instance.view, proof_of(instance, run), admitted_rows(admitted)
    tasks = [task for task, _, _ in rows]
    columns = [
        _piece_columns(view, row, executions, hyperperiod)
        for row, (_, executions, hyperperiod) in enumerate(rows)
    ]
    row, repetition, begin, end, start = np.concatenate([np.zeros((5, 0), np.int64), *columns], 1)
    protocol, protocols = protocol_column(tasks)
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
    spans = [max(_makespan(execution) for execution in executions) for _, executions, _ in rows]
    # The proof of infeasibility may not hold under preemption.
    certificate = None if proof.infeasible else general_certificate(view, proof.certificate)
    return Answer(
        plan=plan,
        objective=_objective(instance, tasks, spans),
        certificate=certificate,
        stopped_by=run.stopping() if admitted.is_stopped else None,
        deterministic=not admitted.is_stopped,
    )


def _uses_candidate(view: View, task: PeriodicTask) -> bool:
    """Return whether a task's protocol is among the candidates of its demand."""
    used = None if task.candidate is None else task.candidate.protocol
    return any(candidate.protocol == used for candidate in view.candidates[task.index])


def _piece_columns(
    view: View, row: int, executions: Sequence[Execution], hyperperiod: int
) -> IntArray:
    """Return (row, repetition, begin, end, start) of the pieces of one task, (5, pieces)."""
    pieces = [(row, k, *piece) for k, execution in enumerate(executions) for piece in execution]
    once = np.array(pieces, dtype=np.int64).T
    step = np.array([0, len(executions), 0, 0, hyperperiod])[:, None]
    turns = range(view.hyperperiod // hyperperiod)
    return np.concatenate([once + turn * step for turn in turns], axis=1)


def _makespan(execution: Execution) -> int:
    """Return the slots from the first to the last of a repetition."""
    _, _, first_start = execution[0]
    begin, end, last_start = execution[-1]
    return last_start + end - begin - first_start


def _objective(
    instance: EntanglementScheduling, tasks: list[PeriodicTask], spans: list[int]
) -> float | None:
    """Return the objective value of tasks whose longest repetitions take `spans` slots.

    The goodput of protocols that pause is left to the evaluator: it depends on how long pairs wait.
    """
    demands = [instance.view.demands[task.index] for task in tasks]
    if instance.objective == "latency":
        return float(sum(spans))
    if instance.objective == "demands":
        return float(len(tasks))
    if instance.objective == "weight":
        return math.fsum(demand.weight for demand in demands)
    if instance.objective == "throughput":
        return math.fsum(demand.rate for demand in demands)
    pauses = any(span > task.length for task, span in zip(tasks, spans, strict=True))
    candidates = [task.candidate for task in tasks if task.candidate is not None]
    if pauses or instance.view.is_rigid:
        return None
    pairs = zip(demands, candidates, strict=True)
    return math.fsum(demand.rate * candidate.quality.success for demand, candidate in pairs)


def proof_of(instance: EntanglementScheduling, run: Run) -> CertifiedBound:
    """Return the certified root bound, unless the run must stop."""
    return NO_BOUND if run.stopping() is not None else root_bound(instance.view, run)


def general_certificate(view: View, certificate: Certificate | None) -> Certificate | None:
    """Return a certificate with the same duals that holds for any protocol, even if preempted.

    Preemption never reduces the qubit time of a rigid task, but may resolve a conflict, so cliques
    are dropped. Demands may use protocols that are not candidates, so they get the node-use bound.
    """
    if not isinstance(certificate, UtilisationCertificate):
        return certificate
    duals, none = certificate.price, np.zeros(0)
    if view.is_rigid:
        value = dual_bound(view, duals, (), none, alternatives_of(view))
        return UtilisationCertificate(value=value, price=duals, clique_price=none)
    # Pools with even numbers are the communication qubits of the nodes.
    by_node = duals[::2].copy()
    bound = node_use_bound(view, by_node)
    return None if bound is None else NodeUseCertificate(value=bound, price=by_node)
