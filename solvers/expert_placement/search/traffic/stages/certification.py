"""Adds a lower bound on the traffic between layers to an answer, within the run's time limit.

The bounds are computed from the cheapest to the strongest, and each is reported as soon as it is
known.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from planner.models.expert_placement.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.expert_placement.search.traffic.bounds import WindowBounds

CHEAP_BOUND_SHARE = 0.35
"""Share of the remaining time for the sub-graph and spectral bounds, if there is a time limit."""
SDP_SHARE = 0.6
"""The same for the semidefinite bound."""


def add_bound(view: View, answer: Answer, sdp_option: bool | None, run: Run) -> Answer:
    """Return the answer with a certificate, which is strengthened and reported in three stages.

    The semidefinite bound is skipped if `sdp_option` is false, and ignores its size limits if true.
    """
    # 1. The trivial bound needs no time. It is reported in case the run ends in a later stage.
    trivial_proof = WindowBounds(view, run.part(seconds=0)).certificate()
    run.report("search", answer=replace(answer, certificate=trivial_proof))

    # 2. The sub-graph and spectral bounds.
    cheap_run = run.part(CHEAP_BOUND_SHARE)
    bounds = WindowBounds(view, cheap_run)
    stopped_by = cheap_run.stopping()
    with _reserving_time_to_verify(run):
        proof = bounds.certificate()
    run.report("bound", answer=replace(answer, certificate=proof), bound=proof.bound)

    # 3. The semidefinite bound, if a gap remains.
    sdp_run = run.part(SDP_SHARE)
    has_gap = (answer.objective or 0) > proof.bound * (1 + run.budget.gap)
    if has_gap and sdp_option is not False:
        has_risen = bounds.tighten(sdp_run, at_any_size=sdp_option is True)
        if has_risen:
            with _reserving_time_to_verify(run):
                proof = bounds.certificate()
                run.report("bound", answer=replace(answer, certificate=proof), bound=proof.bound)
        stopped_by = stopped_by or sdp_run.stopping()
    return replace(answer, certificate=proof, stopped_by=stopped_by)


@contextmanager
def _reserving_time_to_verify(run: Run) -> Iterator[None]:
    """Reserve as much of the time limit for verification as the enclosed block takes.

    Verifying a certificate repeats the eigenvalue computations that build it.
    """
    begun = run.elapsed()
    yield
    run.reserve += run.elapsed() - begun
