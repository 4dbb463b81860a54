"""The bounds. Verification computes them again from the instance."""

from dataclasses import replace
from typing import Literal

from planner.models.base.artefacts import Certificate
from planner.models.base.evaluation import CheckedBound
from planner.models.base.refusals import compare_values, refused
from planner.models.base.rounding import lower
from planner.models.rank_placement.bound import time_bound
from planner.models.rank_placement.enumeration import optimum
from planner.models.rank_placement.evaluate import TIME, TRAFFIC, traffic_name
from planner.models.rank_placement.instance import RankPlacement
from planner.models.rank_placement.tiers import Tiers


class CountingCertificate(Certificate):
    """The bound from the bytes that must pass the NICs, and leave the leaves or groups."""

    kind: Literal["counting"] = "counting"
    value: float


class PodCountingCertificate(Certificate):
    """The same bound, but links to leaves without hosts do not count as uplinks of a pod."""

    kind: Literal["pod_counting"] = "pod_counting"
    value: float


class EnumerationCertificate(Certificate):
    """The best objective over all orders; verification enumerates them."""

    kind: Literal["enumeration"] = "enumeration"
    value: float


CERTIFICATES = (CountingCertificate, PodCountingCertificate, EnumerationCertificate)
Proof = CountingCertificate | PodCountingCertificate | EnumerationCertificate


def counting_bound(instance: RankPlacement, *, whole_pods: bool = True) -> tuple[str, float]:
    """Return the name of the objective, and a value that no order beats."""
    if instance.grouping:
        return TRAFFIC, instance.grouping.bound[0]
    cables = instance.cables
    if not whole_pods:
        cables = replace(cables, tiers=Tiers(cables.cabling, cables.cabling.host_switch))
    return TIME, time_bound(cables, instance.workload.training)


def check_certificate(instance: RankPlacement, proof: Proof) -> CheckedBound:
    """Return the recomputed bound, rounded down."""
    objective, counted = counting_bound(instance, whole_pods=proof.kind != "counting")
    is_counted = not isinstance(proof, EnumerationCertificate)
    least = counted if is_counted else optimum(instance)
    if least is None:
        return refused("certificate-kind", "there are too many orders to enumerate")
    flows = sum(len(phase.size) for phase in instance.allocation.phases)
    bounds = {objective: least}
    for at, level in enumerate(instance.grouping.further if instance.grouping else (), start=1):
        bounds[traffic_name(at)] = level.bound[0]
    return CheckedBound(
        bounds={name: lower(bound, flows + 8) for name, bound in bounds.items()},
        source="certificate" if is_counted else "enumeration",
        violations=tuple(compare_values(objective, proof.value, least)),
    )
