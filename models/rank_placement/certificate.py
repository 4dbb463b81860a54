"""The bounds. Verification computes them again from the instance."""

from typing import Literal

from planner.models.base.artefacts import Certificate
from planner.models.base.evaluation import CheckedBound
from planner.models.base.refusals import compare_values, refused
from planner.models.base.rounding import lower
from planner.models.rank_placement.bound import time_bound
from planner.models.rank_placement.enumeration import optimum
from planner.models.rank_placement.evaluate import TIME, TRAFFIC
from planner.models.rank_placement.instance import RankPlacement


class CountingCertificate(Certificate):
    """The bound from the bytes that must pass the NICs, and leave the leaves or groups."""

    kind: Literal["counting"] = "counting"
    value: float


class EnumerationCertificate(Certificate):
    """The best objective over all orders; verification enumerates them."""

    kind: Literal["enumeration"] = "enumeration"
    value: float


CERTIFICATES = (CountingCertificate, EnumerationCertificate)


def counting_bound(instance: RankPlacement) -> tuple[str, float]:
    """Return the name of the objective, and a value that no order beats."""
    if instance.grouping:
        return TRAFFIC, instance.grouping.bound[0]
    return TIME, time_bound(instance.cables, instance.workload.training)


def check_certificate(
    instance: RankPlacement, proof: CountingCertificate | EnumerationCertificate
) -> CheckedBound:
    """Return the recomputed bound, rounded down."""
    objective, counted = counting_bound(instance)
    is_counted = isinstance(proof, CountingCertificate)
    least = counted if is_counted else optimum(instance)
    if least is None:
        return refused("certificate-kind", "there are too many orders to enumerate")
    flows = sum(len(phase.size) for phase in instance.allocation.phases)
    return CheckedBound(
        bounds={objective: lower(least, flows + 8)},
        source="certificate" if is_counted else "enumeration",
        violations=tuple(compare_values(objective, proof.value, least)),
    )
