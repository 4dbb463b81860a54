"""The NCCL environment variables that come closest to a plan.

NCCL opens the same number of queue pairs for every connection, and either splits each message
equally over them or sends whole messages round-robin. It does not choose spines: the variables
only set how many paths a flow may use.
"""

from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format, Target
from planner.formats.options import Options
from planner.loading.output import write_file
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.models.flow_splitting.instance import FlowSplitting
    from planner.results.result import Result

FORMAT = Format(
    name="nccl-env",
    summary=(
        "NCCL environment variables for the planned queue pairs per connection and data splitting."
    ),
    problems=("flow_splitting",),
    suffixes=(".env", ".sh"),
    write="planner.formats.flow_splitting.nccl_env:write",
    target=Target(program="NCCL"),
)

MOST_QPS = 128
"""The most queue pairs per connection that NCCL accepts."""


def write(result: "Result", instance: "FlowSplitting", path: Path, options: Options) -> list[Path]:
    """Write the variables, with comments on what they can and cannot carry over.

    Raises `CapabilityError` when the plan does not tell how many parts flows have, or asks for
    more queue pairs than NCCL opens.
    """
    most = result.metrics.get("max_parts")
    has_hosts = instance.view.fabric is not None or instance.view.hosts is not None
    if not has_hosts or not isinstance(most, int):
        message = "NCCL needs the number of subflows per flow, which this plan does not record"
        fix = ". Solve with `--set workload.splitting=whole` or `equal`" if has_hosts else ""
        raise CapabilityError(message + fix)
    if most > MOST_QPS:
        message = f"the plan splits a flow into {most} subflows; NCCL opens at most {MOST_QPS}"
        raise CapabilityError(f"{message}. Solve with `workload.splitting: whole` instead")
    split = most > 1
    name = " ".join(result.instance.name.split())  # a line of its own would be a command
    lines = [
        f"# {name}: {result.method}, at most {most} subflows per flow.",
        "# These variables set how many queue pairs a connection has. Which spine each of them",
        "# takes is in the qp-table export; stock NCCL leaves that to the hash of the fabric.",
    ]
    if split and instance.workload.splitting == "free":
        lines += [
            "# The plan has unequal subflows, but NCCL splits messages equally. Solve with",
            "# `--set workload.splitting=equal` for what stock NCCL can reach.",
        ]
    lines += [
        f"export NCCL_IB_QPS_PER_CONNECTION={max(most, 1)}",
        f"export NCCL_IB_SPLIT_DATA_ON_QPS={int(split)}",
    ]
    return write_file(path, "\n".join(lines) + "\n")
