"""The hostfile for DeepSpeed, MPI or torchrun, with nodes in the order of their node rank."""

from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format, Target
from planner.formats.heterogeneous_training.launch import (
    PROBLEMS,
    Launch,
    save,
)
from planner.formats.options import Options

if TYPE_CHECKING:
    from planner.models.heterogeneous_training import Instance
    from planner.results.result import Result

FORMAT = Format(
    name="hostfile",
    summary="A hostfile (`host slots=N`), ordered so that every stage gets its planned GPUs.",
    problems=PROBLEMS,
    suffixes=(".txt",),
    write="planner.formats.heterogeneous_training.hostfile:write",
    target=Target(program="DeepSpeed and MPI launchers"),
)


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write the nodes; raises `CapabilityError` where no order of them gives the ranks."""
    return save(path, Launch(result, instance, "A hostfile").hostfile())
