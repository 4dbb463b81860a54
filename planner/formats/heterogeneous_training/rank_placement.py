"""A `rank_placement` instance with the traffic of a training plan."""

from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format
from planner.formats.frameworks.launch.network_instance import write_network_instance
from planner.formats.frameworks.launch.network_job import FILE_OPTIONS, OPTIONS, job_fields
from planner.formats.options import Options

if TYPE_CHECKING:
    from planner.models.base.instance import Instance
    from planner.results.result import Result

FORMAT = Format(
    name="rank-placement",
    summary="A `rank_placement` instance: the job's traffic on its cluster, to order its nodes.",
    problems=("heterogeneous_training",),
    suffixes=(".yaml",),
    write="planner.formats.heterogeneous_training.rank_placement:write",
    options=OPTIONS
    | {"candidates": "`job` (default), or `all` selected nodes (default on NVLink racks)"},
    file_options=FILE_OPTIONS,
)


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write the instance; raises `CapabilityError` for traffic that it cannot express."""
    fields = job_fields(result, instance, options, "rank_placement")
    return write_network_instance(fields, result, instance, path, options)
