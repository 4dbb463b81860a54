"""The certificates of lower bounds on any rank order.

A *counting bound* counts the bytes that must pass the NICs and leave the leaves, pods or groups in
every order. A certificate holds only a value, which verification recomputes from the instance.
"""

from dataclasses import replace
from typing import Literal, NamedTuple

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


class CountingBound(NamedTuple):
    """The name of an objective, and a value of it that no order beats."""

    objective: str
    value: float


def counting_bound(instance: RankPlacement, *, whole_pods: bool = True) -> CountingBound:
    """Return the bound on the traffic between groups or, with cables, on the time.

    Without `whole_pods`, a leaf that has no hosts is not part of a pod. The links to it then count
    as uplinks, which gives the weaker bound of a `CountingCertificate`.
    """
    if instance.grouping:
        return CountingBound(TRAFFIC, instance.grouping.bound.value)

    cables = instance.cables
    if not whole_pods:
        cables = replace(cables, tiers=Tiers(cables.cabling, leaves=cables.cabling.host_switch))
    return CountingBound(TIME, time_bound(cables, instance.workload.training))


def check_certificate(instance: RankPlacement, proof: Proof) -> CheckedBound:
    """Return the recomputed bound, rounded down."""
    objective, counted = counting_bound(instance, whole_pods=proof.kind != "counting")
    is_enumerated = isinstance(proof, EnumerationCertificate)
    recomputed = optimum(instance) if is_enumerated else counted
    if recomputed is None:
        return refused("certificate-kind", "there are too many orders to enumerate")

    # Each further level of groups has an objective of its own.
    bounds = {objective: recomputed}
    if instance.grouping:
        for number, level in enumerate(instance.grouping.further, start=1):
            bounds[traffic_name(number)] = level.bound.value

    # The objective is rounded once per flow, and a few more times for rates and phases.
    operations = sum(len(phase.size) for phase in instance.allocation.phases) + 8
    return CheckedBound(
        bounds={name: lower(bound, operations) for name, bound in bounds.items()},
        source="enumeration" if is_enumerated else "certificate",
        violations=tuple(compare_values(objective, proof.value, recomputed)),
    )
