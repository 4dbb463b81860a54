"""Conversion of a schedule and a proved lower bound into the `Answer` of a method."""

from typing import Any

from planner.models.base.arrays import IntArray
from planner.models.rcpsp.bounds import find_impossible
from planner.models.rcpsp.certificate import BoundsCertificate, Proof
from planner.models.rcpsp.plan import SchedulePlan
from planner.models.rcpsp.view import View
from planner.solvers.contract import Answer

IMPOSSIBLE = "the lags or a single activity exclude every plan"
"""The reason that `auto` gives for choosing a method without a solver for such a project."""


def answer_for(
    view: View, start: IntArray | None, proved: tuple[int, Proof] | None, **fields: Any
) -> Answer:
    """Return an answer with the starts (n,) and the lower bound with its proof, each if given.

    `fields` are further fields of `Answer`, such as `stopped_by` or `backends`.
    """
    certificate = None
    if proved is not None:
        bound, proof = proved
        certificate = BoundsCertificate(value=float(bound), proof=proof)
    if start is None:
        return Answer(certificate=certificate, **fields)

    # A view may have a dummy activity, the origin, that stands for time 0. Plans do not have it.
    plan_start = view.without_origin(start)
    return Answer(
        plan=SchedulePlan(start=plan_start),
        objective=float((view.with_origin(plan_start) + view.duration).max()),
        certificate=certificate,
        **fields,
    )


def impossible(view: View) -> Answer | None:
    """Return the answer "infeasible" if the lags or one activity exclude every plan, or `None`."""
    certificate = find_impossible(view)
    return None if certificate is None else Answer(certificate=certificate, infeasible=True)
