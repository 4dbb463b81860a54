"""What binds a plan, and which other variants trade bandwidth for memory, period or staleness."""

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
    """Return whether the link hides every fragment, and the front of an enumeration."""
    instance = on_ring(instance, plan)
    bandwidth = instance.link.bandwidth or instance.search.highest
    if isinstance(certificate, RingCertificate) and certificate.bandwidth == bandwidth:
        certificate = certificate.schedules
    found = hiding_of(instance, plan, bandwidth)
    reasons = []
    if found.bandwidth is None:
        message = "The last gradients of a step are needed at once, so some step always waits."
    else:
        least = readable(found.bandwidth, LINK_RATE)
        message = f"At {least} or more, no step waits for a fragment that has the link to itself."
    reasons.append(
        Reason(code="busiest", constraint="link.bandwidth", where=plan.schedule, message=message)
    )
    if isinstance(certificate, EnumerationCertificate):
        reasons += [_row(instance, certificate, row)
                    for row in range(len(certificate.front_value))]  # fmt: skip
    return reasons


def _row(instance: WanTraining, certificate: EnumerationCertificate, row: int) -> Reason:
    value = float(certificate.front_value[row])
    if instance.objective == "utilisation":
        figure = f"utilisation {value:.4g}"
    else:
        figure = readable(value, LINK_RATE)
    memory = readable(float(certificate.front_memory[row]), SIZE)
    period, staleness = int(certificate.front_period[row]), int(certificate.front_staleness[row])
    return Reason(
        code="not-beaten",
        constraint="choices",
        where=certificate.front_variant[row],
        message=(
            f"{figure}, {memory} of extra memory, period {period}, staleness {staleness}; this "
            "variant is Pareto-optimal."
        ),
    )
