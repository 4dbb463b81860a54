"""The file for `SLURM_HOSTFILE`: the node of each task."""

# For example, with two tasks per node:
#
#     gpu03
#     gpu03
#     gpu01
#     gpu01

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
    name="slurm-hostfile",
    summary="One host per task, for `SLURM_HOSTFILE` and `srun --distribution=arbitrary`.",
    problems=PROBLEMS,
    suffixes=(".txt",),
    write="planner.formats.heterogeneous_training.slurm_hostfile:write",
    options={"tasks_per_node": "tasks per node; 1 for torchrun (default: one per GPU)", **OPTIONS},
    target=Target(
        program="Slurm and Open MPI",
        loaded_in=("Slurm 22.05.8", "OpenMPI 4.1.4"),
        test="test_launchers.py::test_srun",
        note="srun and mpirun start the tasks in its order, with all nodes on one machine.",
    ),
)

log = logging.getLogger(__name__)


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write the tasks; raises `CapabilityError` where no order of the nodes gives the ranks."""
    gpus = gpus_by_host(result, instance, options)
    tasks = {
        host: options.whole("tasks_per_node", count, least=1, most=1024)
        for host, count in gpus.items()
    }
    written = write_file(path, "".join(f"{host}\n" * count for host, count in tasks.items()))

    srun = f"srun --distribution=arbitrary --ntasks={sum(tasks.values())}"
    if max(tasks.values()) == 1:  # Each node's one task is torchrun, which starts the ranks.
        commands = (
            f"{srun} sh -c '\n{torchrun(gpus, '$SLURM_PROCID')}'\n"
            f"Or with the layout's export `megatron`:\n{srun} sh launch.sh"
        )
    else:
        commands = (
            f"{srun} PROGRAM\nOr with Open MPI:\nmpirun --hostfile {shown_path(path)} --map-by seq "
            "PROGRAM\nFor torchrun, export with the option `tasks_per_node=1`."
        )

    log.warning("%s", sbatch_usage(path))
    log.warning(
        "In an allocation of these nodes, this keeps the order:\nexport SLURM_HOSTFILE=%s\n%s",
        shown_path(path),
        commands,
    )
    return written
