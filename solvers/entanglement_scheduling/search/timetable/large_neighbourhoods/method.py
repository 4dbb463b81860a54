"""The method `lns`: when its large neighbourhood search stops, and how its answer is certified.

The search (`rounds`) builds a periodic timetable, and then reoptimises a few demands at a time. Its
`pools` are the sets of qubits that the demands could overfill, so without any it has nothing to do.
The bound comes from the utilisation LP, which limits only the mean use of each pool.
"""

from dataclasses import replace

from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.solvers.contract import Answer, Run
from planner.solvers.entanglement_scheduling.common.answers import answer_for, widen_scope
from planner.solvers.entanglement_scheduling.common.edf.plans import edf_starts
from planner.solvers.entanglement_scheduling.common.root_bounds import root_bound
from planner.solvers.entanglement_scheduling.common.sizes import LNS_MIN_DEMANDS, refuses_windows
from planner.solvers.entanglement_scheduling.search.timetable.exact import windows
from planner.solvers.entanglement_scheduling.search.timetable.large_neighbourhoods.rounds import (
    NeighbourhoodSearch,
)
from planner.solvers.entanglement_scheduling.search.timetable.patience import Patience, concluded

MAX_STALLED_ROUNDS = 30
"""Rounds without a better schedule after which a run without a time limit ends."""


def solve(instance: EntanglementScheduling, run: Run, *, certify: bool = True) -> Answer:
    """Return the best schedule of the search, with the bound of the utilisation LP."""
    view = instance.view
    proof = root_bound(view, run)
    if proof.infeasible:
        return Answer(infeasible=True, certificate=proof.certificate)

    search = NeighbourhoodSearch(view, run, proof)
    search.construct(edf_starts(instance, run))

    # At the default effort, `patience` ends the search soon after its last improvement.
    patience = Patience(instance, run)
    stalled = 0
    while patience.stopping() is None and not search.is_closed:
        may_continue = run.budget.time_limit is not None or stalled < MAX_STALLED_ROUNDS
        if search.exhausted or not search.pools or not may_continue:
            break
        stalled += 1
        if search.destroy_and_repair(patience):
            stalled = 0
            patience.renew()
    stopped_by = None if search.is_closed else patience.stopping()

    # If one round has solved all jobs together, the schedule is optimal but has no certificate,
    # which the exact method `windows` can then soon supply. From `LNS_MIN_DEMANDS` demands upwards,
    # the planner may have chosen this search instead of `windows`, so that method is called here.
    has_gap = not search.is_closed and run.stopping() is None
    may_have_skipped = len(view.demands) >= LNS_MIN_DEMANDS and refuses_windows(instance) is None
    if search.exhausted and has_gap and may_have_skipped:
        answer = run.better(windows(instance, run, certify=certify), proof.bound)
        return replace(answer, deterministic=False)

    # The LP's bound may hold only for the candidate protocols; `widen_scope` tries to prove the
    # schedule optimal among all protocols. At the default effort, `concluded` marks the answer as
    # final, so that no other method follows.
    answer = answer_for(
        view,
        search.schedule.starts,
        widen_scope(view, search.schedule.starts, proof, run),
        stopped_by=stopped_by,
        deterministic=False,
        backends=search.backends,
    )
    return concluded(instance, run, answer)
