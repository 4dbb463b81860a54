"""The hostfile for DeepSpeed, MPI or torchrun, with nodes in the order of their node rank."""

# For example:
#
#     gpu03 slots=8
#     gpu01 slots=8

import logging
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format, Target
from planner.formats.frameworks.launch.host_order import (
    OPTIONS,
    PROBLEMS,
    gpus_by_host,
    sbatch_usage,
    shown_path,
    torchrun,
)
from planner.formats.options import Options
from planner.loading.output import write_file

if TYPE_CHECKING:
    from planner.models.base.instance import Instance
    from planner.results.result import Result

FORMAT = Format(
    name="hostfile",
    summary="A hostfile (`host slots=N`) with the nodes in rank order; slots are GPUs.",
    problems=PROBLEMS,
    suffixes=(".txt",),
    write="planner.formats.heterogeneous_training.hostfile:write",
    options=OPTIONS,
    target=Target(
        program="DeepSpeed and MPI launchers",
        loaded_in=("OpenMPI 4.1.4", "DeepSpeed 0.20.4", "PyTorch 2.16.0"),
        test="test_launchers.py::test_mpirun",
        note="mpirun and torchrun start ranks in its order on one machine; DeepSpeed parses it.",
    ),
)

log = logging.getLogger(__name__)


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write the nodes; raises `CapabilityError` where no order of them gives the ranks."""
    gpus = gpus_by_host(result, instance, options)
    written = write_file(path, "".join(f"{host} slots={count}\n" for host, count in gpus.items()))

    file = shown_path(path)
    log.warning(
        "These commands keep the order. %s",
        f"On each node, with the layout's export `megatron`:\nHOSTFILE={file} sh launch.sh\n"
        f"{sbatch_usage(path)}\n"
        f"On host I of the file, counted from 0:\n{torchrun(gpus, 'I')}\n"
        "Only on its first host and outside Slurm; otherwise export `slurm-hostfile`:\n"
        f"mpirun --hostfile {file} --map-by slot -np {sum(gpus.values())} PROGRAM",
    )
    return written
