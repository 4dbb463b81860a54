"""The Pareto-optimal variants, one per line."""

# An example, with the numbers shortened. Columns that have a unit are repeated at the end under
# headings such as `memory_overhead [B]`.
#
#     variant,utilisation,memory_overhead,synchronisation_period,staleness,...
#     overlap H=60 8 bit 1 layers tau=2,0.9866,1333333333.3,60,2,...
#     overlap H=30 8 bit 1 layers tau=2,0.9631,1333333333.3,30,2,...

from pathlib import Path
from typing import TYPE_CHECKING, cast

from planner.formats.csv_file import write_csv
from planner.formats.format import Format
from planner.formats.options import Options
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.models.wan_training.instance import WanTraining
    from planner.results.result import Result

FORMAT = Format(
    name="variants-csv",
    summary="The Pareto front: objective, memory overhead, period and staleness of each variant.",
    problems=("wan_training",),
    suffixes=(".csv",),
    write="planner.formats.wan_training.variants_csv:write",
)


def write(result: "Result", instance: "WanTraining", path: Path, options: Options) -> list[Path]:
    """Write the front in base units (B/s or a share, bytes, steps), the best objective first.

    Raises `CapabilityError` for a result whose proof is no enumeration.
    """
    from planner.models.wan_training.certificate import EnumerationCertificate, RingCertificate

    # A ring certificate contains the front for an upper bound on the bandwidth of any ring. That
    # front describes the plan only if the plan's ring attains the bound.
    certificate = result.certificate
    if isinstance(certificate, RingCertificate):
        ring_bandwidth = cast("float", result.metrics.get("ring_bandwidth", certificate.bandwidth))
        if certificate.bandwidth > ring_bandwidth:
            raise CapabilityError(
                "the certificate is for a faster ring; solve with the ring's `link.bandwidth`"
            )
        certificate = certificate.schedules
    if not isinstance(certificate, EnumerationCertificate):
        message = "the result holds no enumeration; solve with the method `exhaustive`"
        raise CapabilityError(message)

    columns = (
        certificate.front_variant,
        certificate.front_value.tolist(),
        certificate.front_memory.tolist(),
        certificate.front_period.tolist(),
        certificate.front_staleness.tolist(),
    )
    costs = ("memory_overhead", "synchronisation_period", "staleness")
    units = {"memory_overhead": "B", "synchronisation_period": "steps", "staleness": "steps"}
    if instance.objective == "required_bandwidth":
        units[instance.objective] = "B/s"
    header = ("variant", instance.objective, *costs)
    return write_csv(path, header, zip(*columns, strict=True), units)
