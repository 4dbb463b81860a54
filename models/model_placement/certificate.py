"""Certificates of a lower bound on `waiting`, the mean time that a request waits for its model.

There are two kinds:

1. *Prices* are Lagrange multipliers for the `pooled_knapsack`, in which identical nodes pool
   their resources. Any non-negative prices give a lower bound.
2. For a very small instance, verification enumerates all placements.

An infinite bound proves that there is no plan. The bounds hold for the scope `STATIC`: plans whose
resident models, those that stay in GPU memory, never change.
"""

from typing import Literal

import numpy as np

from planner.models.base.arrays import Floats
from planner.models.base.artefacts import Certificate
from planner.models.base.evaluation import BoundSource, CheckedBound, Reason
from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable
from planner.models.base.refusals import refused
from planner.models.base.rounding import agrees, lower
from planner.models.model_placement.enumeration import optimum
from planner.models.model_placement.instance import ModelPlacement
from planner.models.model_placement.plan import Placement
from planner.models.model_placement.relaxation import fewest_nodes, pooled_knapsack
from planner.models.model_placement.shortage import shortage
from planner.models.model_placement.view import STATIC

REASONS = {
    "models-without-room": ("The nodes cannot hold or serve the models.", "30 GB pinned in 20 GB"),
    "loaded-on-demand": ("A model that causes much of the cold-start latency.", "`chat`, 560 ms"),
}

MAX_EXPLAINED_MODELS = 5


class PricesCertificate(Certificate):
    """Lagrange multipliers that bound the latency, or show that no placement fits."""

    kind: Literal["prices"] = "prices"
    prices: Floats
    """Multipliers of memory, slots, host memory and time, for each node type in turn."""


class EnumerationCertificate(Certificate):
    """Verification enumerates every placement."""

    kind: Literal["enumeration"] = "enumeration"
    value: float | None
    """Minimum cold-start latency; `None` if there is no plan."""


Proof = PricesCertificate | EnumerationCertificate
CERTIFICATES = (PricesCertificate, EnumerationCertificate)


def check_certificate(instance: ModelPlacement, certificate: Proof) -> CheckedBound:
    """Return the bounds that a certificate proves, or the reason why no plan exists.

    The bound on `nodes_used`, the second objective, holds for plans whose `waiting` is zero.
    """
    view = instance.view
    source: BoundSource
    if isinstance(certificate, PricesCertificate):
        source = "certificate"
        knapsack = pooled_knapsack(view)
        prices = certificate.prices
        if not knapsack.accepts(prices):
            return refused(
                "certificate-price", f"{len(knapsack.budgets)} multipliers >= 0 are needed"
            )

        # Without costs every plan has the value 0, so a positive bound proves that there is none.
        is_infeasible = knapsack.without_costs().bound(prices) > 0
        bound = np.inf if is_infeasible else knapsack.bound(prices)
    else:
        source = "enumeration"
        minimum = optimum(instance)
        if minimum is None:
            return refused("certificate-kind", "there are too many placements to try them all")
        claimed = np.inf if certificate.value is None else certificate.value
        if not agrees(claimed, minimum):
            return refused("certificate-value", f"claimed {claimed!r}, recomputed {minimum!r}")
        bound = minimum if np.isinf(minimum) else lower(minimum, operations=100)

    if np.isinf(bound):
        return CheckedBound(bounds={}, source=source, infeasible=True, reasons=(shortage(view),))
    bounds = {"waiting": bound, "nodes_used": fewest_nodes(view)}
    return CheckedBound(bounds=bounds, holds_at=0.0, scope=STATIC, source=source)


def explain(instance: ModelPlacement, plan: Placement, certificate: Proof | None) -> list[Reason]:
    """Return the models that cause most of the waiting."""
    # Under LRU the resident models change, so the plan does not determine which ones are loaded.
    if plan.policy != "static":
        return []

    view = instance.view
    waiting = np.bincount(plan.model, weights=plan.waiting(view))
    explained = min(MAX_EXPLAINED_MODELS, np.count_nonzero(waiting))
    reasons = []
    for model in np.argsort(-waiting, kind="stable")[:explained]:
        name = view.models[model]
        message = (
            f"Loading `{name}` causes {readable(waiting[model], DURATION)} of the cold-start "
            f"latency ({waiting[model] / waiting.sum():.0%})."
        )
        reasons.append(
            Reason(code="loaded-on-demand", constraint="nodes", where=name, message=message)
        )
    return reasons
