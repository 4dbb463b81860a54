"""Entry points of the earliest-deadline-first baselines of arXiv 2111.13124.

A demand for entangled pairs becomes a periodic task, which runs one protocol in each period. Tasks
are admitted in order of arrival, if the baseline's scheduler can still meet all deadlines. Demands
use their shortest candidate protocol, so that the results are comparable with those of other
methods; only `published_pipeline` uses the protocols that the paper's own search finds.

The periodic task schedulers (`pts_*`) treat the whole network as one processor, so all tasks are
scheduled `together`. Resource-constrained project scheduling (`rcpsp_*`) treats each qubit as a
resource. In the names, NP is non-preemptive, FPR full protocol reservation, and PB a preemption
budget. CEDF is clairvoyant EDF, which delays a task if it would make another miss its deadline.
"""

from planner.models.base.errors import refuse
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.solvers.contract import Answer, Run
from planner.solvers.entanglement_scheduling.baselines import (
    pts,
    pts_pb,
    rcpsp_pb,
)
from planner.solvers.entanglement_scheduling.baselines.answers import (
    non_preemptive_answer,
    preemptive_answer,
)
from planner.solvers.entanglement_scheduling.baselines.pieces import Execution, ReservationPolicy
from planner.solvers.entanglement_scheduling.baselines.rcpsp_cedf import clairvoyant_edf
from planner.solvers.entanglement_scheduling.common.edf import rcpsp
from planner.solvers.entanglement_scheduling.common.edf.admission import Scheduler, admit
from planner.solvers.entanglement_scheduling.common.edf.tasks import (
    ProtocolChoice,
    choose_published,
    choose_shortest,
    periodic_tasks,
)

DEFAULT_PREEMPTION_BUDGET = 100
"""Slots that a repetition may pause for unless the option `budget` says otherwise."""


def pts_np_edf(instance: EntanglementScheduling, run: Run) -> Answer:
    """Return the schedule of one processor by earliest deadline first."""
    return _run_non_preemptive(instance, run, pts.np_edf, together=True)


def pts_cedf(instance: EntanglementScheduling, run: Run) -> Answer:
    """Return the schedule of one processor with look-ahead."""
    return _run_non_preemptive(instance, run, pts.cedf, together=True)


def pts_preemptive(instance: EntanglementScheduling, run: Run) -> Answer:
    """Return the uniprocessor schedule with a preemption budget (PTS-PB)."""
    return _run_preemptive(instance, run, pts_pb.preemptive_scheduler(_budget(run)), together=True)


def rcpsp_np_fpr(instance: EntanglementScheduling, run: Run) -> Answer:
    """Return the schedule with whole-length reservation of qubits."""
    return _run_non_preemptive(instance, run, rcpsp.np_fpr)


def rcpsp_np_edf(instance: EntanglementScheduling, run: Run) -> Answer:
    """Return the schedule by earliest deadline first on every qubit."""
    return _run_non_preemptive(instance, run, rcpsp.np_edf)


def rcpsp_cedf(instance: EntanglementScheduling, run: Run) -> Answer:
    """Return the schedule with look-ahead on every qubit."""
    return _run_non_preemptive(instance, run, clairvoyant_edf)


def rcpsp_pb_block(instance: EntanglementScheduling, run: Run) -> Answer:
    """Return the preemptive schedule in which a piece reserves all qubits of its protocol.

    A piece is a part of a protocol between two points at which it may pause.
    """
    return _run_rcpsp_pb(instance, run, "all")


def rcpsp_pbs(instance: EntanglementScheduling, run: Run) -> Answer:
    """Return the preemptive schedule in which a piece reserves its qubits for its full length."""
    return _run_rcpsp_pb(instance, run, "piece")


def rcpsp_preemptive(instance: EntanglementScheduling, run: Run) -> Answer:
    """Return the preemptive schedule that reserves qubits only while they are held (RCPSP-PB)."""
    return _run_rcpsp_pb(instance, run, "shape")


def published_pipeline(instance: EntanglementScheduling, run: Run) -> Answer:
    """Return the schedule of the published protocols under RCPSP-NP-EDF."""
    return _run_non_preemptive(instance, run, rcpsp.np_edf, choose=choose_published)


def _run_non_preemptive(
    instance: EntanglementScheduling,
    run: Run,
    schedule: Scheduler[int],
    *,
    choose: ProtocolChoice = choose_shortest,
    together: bool = False,
) -> Answer:
    """Admit tasks with a scheduler whose result for each repetition is its start slot."""
    tasks = periodic_tasks(instance.view, choose)
    admitted = admit(tasks, schedule, run.check, together=together)
    return non_preemptive_answer(instance, admitted, run)


def _run_rcpsp_pb(instance: EntanglementScheduling, run: Run, policy: ReservationPolicy) -> Answer:
    """Run the preemptive RCPSP scheduler; `policy` says what a running piece reserves."""
    return _run_preemptive(instance, run, rcpsp_pb.preemptive_scheduler(policy, _budget(run)))


def _run_preemptive(
    instance: EntanglementScheduling,
    run: Run,
    schedule: Scheduler[Execution],
    *,
    together: bool = False,
) -> Answer:
    """Admit tasks with a scheduler whose result for each repetition is the start of each piece."""
    tasks = periodic_tasks(instance.view, choose_shortest)
    admitted = admit(tasks, schedule, run.check, together=together)
    return preemptive_answer(instance, admitted, run)


def _budget(run: Run) -> int:
    """Return the validated preemption budget, in slots."""
    value = run.options.get("budget", DEFAULT_PREEMPTION_BUDGET)
    if isinstance(value, bool) or not isinstance(value, int) or value < 0:
        message = f"{value!r} is not a number of slots"
        raise refuse("option-value", message, "Give a non-negative integer.", "options.budget")
    return value
