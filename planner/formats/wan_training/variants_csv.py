"""The Pareto-optimal variants, one per line."""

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

    proof = result.certificate
    if isinstance(proof, RingCertificate):
        if proof.bandwidth > cast("float", result.metrics.get("ring_bandwidth", proof.bandwidth)):
            raise CapabilityError(
                "the certificate is for a faster ring; solve with the ring's `link.bandwidth`"
            )
        proof = proof.schedules
    if not isinstance(proof, EnumerationCertificate):
        message = "the result holds no enumeration; solve with the method `exhaustive`"
        raise CapabilityError(message)
    columns = (
        proof.front_variant,
        proof.front_value.tolist(),
        proof.front_memory.tolist(),
        proof.front_period.tolist(),
        proof.front_staleness.tolist(),
    )
    costs = ("memory_overhead", "synchronisation_period", "staleness")
    units = {"memory_overhead": "B", "synchronisation_period": "steps", "staleness": "steps"}
    if instance.objective == "required_bandwidth":
        units[instance.objective] = "B/s"
    head = ("variant", instance.objective, *costs)
    return write_csv(path, head, zip(*columns, strict=True), units)
