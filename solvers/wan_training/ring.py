"""The ring whose slowest link is fastest, and a method's schedule at that bandwidth."""

from bisect import bisect_left
from collections.abc import Callable
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.wan_training.certificate import NO_RING, RingCertificate
from planner.models.wan_training.instance import WanTraining
from planner.models.wan_training.plan import RingPlan
from planner.models.wan_training.ring import TABLE_SITES, evenly, has_no_ring, hops, rates_of
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.cp_model import load_cp_model
from planner.solvers.engines.cpsat import solve_cpsat
from planner.solvers.engines.outcome import Outcome

_ONE_WORKER = {"num_workers": 1, "linearization_level": 2, "cp_model_presolve": False}
"""The same ring in every run; the full relaxation rules out rings that counting forbids."""


def with_ring(
    method: Callable[[WanTraining, Run], Answer], instance: WanTraining, run: Run
) -> Answer:
    """Return the answer of a method on the best ring: no schedule loses by more bandwidth."""
    if not instance.link.between:
        return method(instance, run)
    rates = rates_of(instance.link)
    levels = np.unique(rates).tolist()
    proved = levels[bisect_left(levels, True, key=lambda level: has_no_ring(rates, level))]
    if not proved:
        return Answer(certificate=RingCertificate(bandwidth=0.0), infeasible=True)
    # Where the check's table decides, the search does without it: that keeps the two independent.
    capped = np.minimum(rates, proved) if len(rates) > TABLE_SITES else rates
    order, outcome = _best_ring(capped, run.part(0.75))
    ring, stopped = tuple(instance.link.sites[at] for at in order), outcome.stopped_by
    if not (rate := min(hops(instance.link, ring))[0]):
        none = Answer(infeasible=True, reasons=(NO_RING,), solver="cpsat")
        return Answer(stopped_by=stopped) if stopped else none
    rest = run.part()
    rest.listener = run.relay
    answer = ceiling = method(evenly(instance, rate), rest)
    if proved > rate and instance.objective == "utilisation":
        ceiling = method(evenly(instance, proved), run.part())
        if not stopped and answer.certificate and answer.certificate.kind == "enumeration":
            answer = replace(answer, solver="cpsat", solver_bound=answer.objective)
    proof = {"bandwidth": proved, "schedules": ceiling.certificate}
    return replace(
        answer,
        plan=answer.plan and RingPlan(**{**dict(answer.plan), "kind": "ring", "ring": ring}),
        certificate=ceiling.certificate and RingCertificate(**proof),
        stopped_by=answer.stopped_by or stopped,
        deterministic=not stopped,
        backends=outcome.backends,
    )


def _best_ring(rates: FloatArray, run: Run) -> tuple[list[int], Outcome]:
    """Bisect over the bandwidths; return the best ring, or the sites as listed if none is found."""
    ring, levels = list(range(len(rates))), np.unique(rates[rates > 0])
    levels = levels[levels <= rates.max(axis=1).min()]  # a circuit skips sites without any arc
    while len(levels):
        level = levels[len(levels) // 2]
        model, arcs = load_cp_model().CpModel(), np.argwhere(rates >= level)
        model.add_circuit([(a, b, model.new_bool_var("")) for a, b in arcs.tolist()])
        outcome = solve_cpsat(model, run=run, options=_ONE_WORKER)
        if outcome.values is None:
            levels = levels[levels < (0 if outcome.stopped_by else level)]
            continue
        after, ring = dict(arcs[outcome.values > 0].tolist()), [0]
        while after[ring[-1]]:
            ring.append(after[ring[-1]])
        levels = levels[levels > rates[ring, np.roll(ring, 1)].min()]
    return ring, outcome
