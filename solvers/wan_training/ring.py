"""The fastest ring through sites with different links: a bottleneck travelling salesman problem.

A ring all-reduce runs at the bandwidth of its slowest link, and more bandwidth never harms a
schedule. So the ring can be chosen first, and the schedule afterwards as for a uniform link:

1. A graph test (`has_no_ring`) gives an upper bound on the bandwidth of any ring, which the
   verifier can check. It is exact up to `MAX_EXACT_SITES` sites, but yields no ring.
2. CP-SAT finds the fastest ring, by bisection over the bandwidths of the links.
3. The given method plans the schedule at the bandwidth of that ring.
"""

from bisect import bisect_left
from collections.abc import Callable
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.artefacts import Plan
from planner.models.wan_training.certificate import NO_RING, EnumerationCertificate, RingCertificate
from planner.models.wan_training.instance import WanTraining
from planner.models.wan_training.plan import RingPlan
from planner.models.wan_training.ring import (
    MAX_EXACT_SITES,
    bandwidth_matrix,
    has_no_ring,
    slowest_hop,
    with_uniform_link,
)
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.cp_model import load_cp_model
from planner.solvers.engines.cpsat import solve_cpsat
from planner.solvers.engines.outcome import Outcome

_CPSAT_OPTIONS = {"num_workers": 1, "linearization_level": 2, "cp_model_presolve": False}
"""One worker finds the same ring in every run. The full LP relaxation refutes graphs in which a
counting argument rules out a ring."""

RING_TIME_SHARE = 0.75
"""The share of the time limit for finding the ring."""


def with_ring(
    method: Callable[[WanTraining, Run], Answer], instance: WanTraining, run: Run
) -> Answer:
    """Run a method on the fastest ring, or directly if the instance has a uniform link."""
    if not instance.link.between:  # No bandwidths are given for pairs of sites.
        return method(instance, run)

    bandwidths = bandwidth_matrix(instance.link)  # [site, site], symmetric; 0 without a link.
    upper_bound = _ring_bandwidth_bound(bandwidths)
    if upper_bound == 0:
        return Answer(certificate=RingCertificate(bandwidth=0.0), infeasible=True)

    # Capping the links at the bound narrows the search. Small instances are not capped: their bound
    # is exact, and CP-SAT is to reach it independently of the test that verifies it.
    if len(bandwidths) > MAX_EXACT_SITES:
        bandwidths = np.minimum(bandwidths, upper_bound)
    order, ring_search = _fastest_ring(bandwidths, run.part(RING_TIME_SHARE))
    ring = tuple(instance.link.sites[index] for index in order)

    # Bandwidth 0 means that the search found no ring. That is a proof only if it ran to its end.
    ring_bandwidth = slowest_hop(instance.link, ring).bandwidth
    if ring_bandwidth == 0:
        if ring_search.stopped_by:
            return Answer(stopped_by=ring_search.stopped_by)
        return Answer(infeasible=True, reasons=(NO_RING,), solver="cpsat")

    # Plan the schedule in the remaining time, and pass its progress on to this run.
    schedule_run = run.part()
    schedule_run.listener = run.relay
    answer = method(with_uniform_link(instance, ring_bandwidth), schedule_run)
    schedule_certificate = answer.certificate

    # The certificate must hold for a ring as fast as the upper bound. The objective
    # `required_bandwidth` does not depend on the ring. The objective `utilisation` does, so the
    # method runs again at the upper bound, only for its certificate.
    if upper_bound > ring_bandwidth and instance.objective == "utilisation":
        # This kind of certificate says that every schedule was simulated.
        is_best_schedule = isinstance(answer.certificate, EnumerationCertificate)
        if is_best_schedule and not ring_search.stopped_by:
            # CP-SAT has ruled out faster rings, so the plan is optimal by a solver-reported bound.
            answer = replace(answer, solver="cpsat", solver_bound=answer.objective)
        at_upper_bound = method(with_uniform_link(instance, upper_bound), run.part())
        schedule_certificate = at_upper_bound.certificate

    certificate = None
    if schedule_certificate is not None:
        fields = {"bandwidth": upper_bound, "schedules": schedule_certificate}
        certificate = RingCertificate(**fields)
    return replace(
        answer,
        plan=as_ring_plan(answer.plan, ring),
        certificate=certificate,
        stopped_by=answer.stopped_by or ring_search.stopped_by,
        deterministic=not ring_search.stopped_by,
        backends=ring_search.backends,
    )


def as_ring_plan(schedule: Plan | None, ring: tuple[str, ...]) -> RingPlan | None:
    """Add a ring to a `SchedulePlan`, if there is one."""
    if schedule is None:
        return None
    return RingPlan(**{**dict(schedule), "kind": "ring", "ring": ring})


def _ring_bandwidth_bound(bandwidths: FloatArray) -> float:
    """Return the lowest bandwidth that provably no ring exceeds; 0 if there is provably no ring."""
    # `has_no_ring` proves that the links faster than a level contain no ring. Once that holds, it
    # holds for all higher levels.
    levels: list[float] = np.unique(bandwidths).tolist()
    first_proven = bisect_left(levels, True, key=lambda level: has_no_ring(bandwidths, level))
    return levels[first_proven]


def _fastest_ring(bandwidths: FloatArray, run: Run) -> tuple[list[int], Outcome]:
    """Return the fastest ring found, as site indices, and the outcome of the last CP-SAT call.

    If no ring is found, the sites are returned in their given order.
    """
    # `levels` are the undecided bandwidths. No ring is faster than any site's best link. Higher
    # levels must be left out, because CP-SAT's circuit would just skip a site without arcs.
    levels = np.unique(bandwidths[bandwidths > 0])
    levels = levels[levels <= bandwidths.max(axis=1).min()]

    ring = list(range(len(bandwidths)))
    while len(levels):
        # Look for a Hamiltonian cycle among the links that reach the middle level.
        level = levels[len(levels) // 2]
        arcs = np.argwhere(bandwidths >= level)
        model = load_cp_model().CpModel()
        model.add_circuit([(a, b, model.new_bool_var("")) for a, b in arcs.tolist()])
        outcome = solve_cpsat(model, run=run, options=_CPSAT_OPTIONS)

        if outcome.values is not None:
            # The model has one Boolean per arc, in the order of `arcs`.
            ring = _follow_cycle(successor=dict(arcs[outcome.values > 0].tolist()))
            ring_bandwidth = bandwidths[ring, np.roll(ring, 1)].min()
            levels = levels[levels > ring_bandwidth]
        elif outcome.stopped_by:
            break
        else:
            levels = levels[levels < level]
    return ring, outcome


def _follow_cycle(successor: dict[int, int]) -> list[int]:
    """Return the sites of a cycle in order, starting with site 0."""
    cycle = [0]
    while successor[cycle[-1]] != 0:
        cycle.append(successor[cycle[-1]])
    return cycle
