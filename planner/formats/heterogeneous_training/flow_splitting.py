"""A `flow_splitting` instance with the traffic of a training plan or of a rank order."""

from pathlib import Path
from typing import TYPE_CHECKING, Any

from planner.formats.fabrics.outputs import refuse_unused
from planner.formats.format import Format
from planner.formats.frameworks.launch.host_order import PROBLEMS, ordered_hosts
from planner.formats.frameworks.launch.network_instance import write_network_instance
from planner.formats.frameworks.launch.network_job import FILE_OPTIONS, OPTIONS, job_fields
from planner.formats.options import Options
from planner.formats.yaml_writer import InstanceData
from planner.loading.changes.written import unabridged
from planner.models.base.errors import CapabilityError
from planner.models.descriptions.hostlist import hostlist

if TYPE_CHECKING:
    from planner.results.result import Result

FORMAT = Format(
    name="flow-splitting",
    summary="A `flow_splitting` instance: the job's traffic in its rank order, to compare routing.",
    problems=PROBLEMS,
    suffixes=(".yaml",),
    write="planner.formats.heterogeneous_training.flow_splitting:write",
    options=OPTIONS,
    file_options=FILE_OPTIONS,
)


def write(result: "Result", instance: Any, path: Path, options: Options) -> list[Path]:
    """Write the instance; raises `CapabilityError` for traffic that it cannot express."""
    if instance.problem == "heterogeneous_training":
        fields = job_fields(result, instance, options, "flow_splitting")
        return write_network_instance(fields, result, instance, path, options)

    # The result is a rank order, of `rank_placement`.
    refuse_unused(options, OPTIONS, "to results of `heterogeneous_training`")
    if instance.topology.kind == "groups":
        raise CapabilityError(
            "`flow_splitting` needs cables and rates, which `groups` do not have; import a dump "
            "of the fabric, and solve again on that"
        )
    return write_network_instance(_ordered_job_fields(result), result, instance, path, options)


def _ordered_job_fields(result: "Result") -> InstanceData:
    """Return the network and the job as the user wrote them, with the hosts in the solved order."""
    written = unabridged(result.instance.written, result.instance.data)
    copied_keys = ("description", "units", "cluster", "topology")
    job = {key: value for key, value in written["workload"]["training"].items() if key != "nodes"}
    job["hosts"] = hostlist(ordered_hosts(result))

    values = {
        "problem": "flow_splitting",
        **{key: written[key] for key in copied_keys if key in written},
        "workload": {"training": job},
    }
    comments = {"workload": "Bytes per NIC and training step. `hosts` are in the solved order."}
    return InstanceData(values, comments=comments)
