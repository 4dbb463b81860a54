"""`planner explain` for wide-area training: when communication is hidden, and the alternatives.

The alternatives are the Pareto front of an enumeration certificate: the combinations of choices
that no other beats in objective, memory overhead, period and staleness together.
"""

from planner.models.base.evaluation import Reason
from planner.models.base.quantities import LINK_RATE, SIZE
from planner.models.base.readable import readable
from planner.models.wan_training.certificate import (
    EnumerationCertificate,
    RingCertificate,
    WanCertificate,
)
from planner.models.wan_training.hiding import hiding_of
from planner.models.wan_training.instance import WanTraining
from planner.models.wan_training.plan import SchedulePlan
from planner.models.wan_training.ring import on_ring

REASONS = {
    "not-beaten": (
        "A Pareto-optimal variant (`planner explain`).",
        "less memory, more bandwidth",
    ),
}


def explain(
    instance: WanTraining, plan: SchedulePlan, certificate: WanCertificate | None
) -> list[Reason]:
    """Return the bandwidth at which no step waits, and then one reason per variant of the front."""
    instance = on_ring(instance, plan)
    bandwidth = instance.link.bandwidth or instance.search.highest

    hiding_bandwidth = hiding_of(instance, plan, bandwidth).bandwidth
    if hiding_bandwidth is None:
        message = "The last gradients of a step are needed at once, so some step always waits."
    else:
        rate = readable(hiding_bandwidth, LINK_RATE)
        message = f"At {rate} or more, no step waits for a fragment that has the link to itself."
    reasons = [
        Reason(code="busiest", constraint="link.bandwidth", where=plan.schedule, message=message)
    ]

    # The front within a ring certificate applies only if the plan's ring has the same bandwidth.
    if isinstance(certificate, RingCertificate) and certificate.bandwidth == bandwidth:
        certificate = certificate.schedules
    if isinstance(certificate, EnumerationCertificate):
        for row in range(len(certificate.front_value)):
            reasons.append(_front_reason(instance, certificate, row))
    return reasons


def _front_reason(instance: WanTraining, certificate: EnumerationCertificate, row: int) -> Reason:
    value = float(certificate.front_value[row])
    if instance.objective == "utilisation":
        objective = f"utilisation {value:.4g}"
    else:
        objective = readable(value, LINK_RATE)

    memory = readable(float(certificate.front_memory[row]), SIZE)
    period = int(certificate.front_period[row])
    staleness = int(certificate.front_staleness[row])
    return Reason(
        code="not-beaten",
        constraint="choices",
        where=certificate.front_variant[row],
        message=(
            f"{objective}, {memory} of extra memory, period {period}, staleness {staleness}; this "
            "variant is Pareto-optimal."
        ),
    )
