"""The configuration of `accelerate launch`, for a training script of the user."""

# For example, with FSDP2 on two nodes:
#
#     distributed_type: FSDP
#     num_machines: 2
#     num_processes: 16
#     mixed_precision: bf16

import json
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Any

from planner.formats.format import Format, Target
from planner.formats.frameworks.huggingface.write import TrainerJob
from planner.formats.frameworks.launch.ranks import GID_OPTION, HOSTS_OPTION, PROBLEMS, Launch
from planner.formats.frameworks.launch.script import assigned
from planner.formats.options import Options

if TYPE_CHECKING:
    from planner.models.heterogeneous_training import Instance
    from planner.results.result import Result

FORMAT = Format(
    name="accelerate",
    summary="A file for `accelerate launch --config_file`: processes, and DDP, FSDP2 or DeepSpeed.",
    problems=PROBLEMS,
    suffixes=(".yaml", ".yml"),
    write=f"{__name__}:write",
    options=HOSTS_OPTION | GID_OPTION,
    target=Target(
        program="Accelerate",
        loaded_in=("Accelerate 1.16.0",),
        test="test_fine_tuning.py::test_accelerate_launches",
        note="Its launcher starts CPU processes in place of GPUs, which train as planned.",
    ),
)


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write the file, and DeepSpeed's beside it if needed; raises `CapabilityError`."""
    launch = Launch(result, instance, "Accelerate", options)
    job = TrainerJob(launch, options)
    if len({len(node) for node in job.nodes}) > 1:
        raise launch.refusal("nodes with different numbers of GPUs", "export `trl`")

    config: dict[str, Any] = {
        "compute_environment": "LOCAL_MACHINE",
        "distributed_type": "MULTI_GPU" if job.is_distributed else "NO",
        "num_machines": len(job.nodes),
        "num_processes": job.layout.data,
        "main_process_port": 29500,
        "mixed_precision": job.precision if job.is_mixed_precision else "no",
    }

    beside = {}  # The texts of further files, by the ending that they add to the name.
    if job.uses_deepspeed:
        beside["json"] = json.dumps(job.deepspeed(), indent=2) + "\n"
        del config["mixed_precision"]  # Accelerate rejects it beside DeepSpeed's own file.
        config["distributed_type"] = "DEEPSPEED"
        config["deepspeed_config"] = {
            "deepspeed_config_file": f"{path.name}.json",
            "deepspeed_multinode_launcher": "standard",
            "zero3_init_flag": job.layout.sharding == "parameters",
        }
    elif job.uses_fsdp:
        config["distributed_type"] = "FSDP"
        config["fsdp_config"] = {f"fsdp_{key}": value for key, value in job.fsdp().items()}
        config["parallelism_config"] = job.mesh()
    elif not job.is_distributed:
        config["gpu_ids"] = "0"

    command = shlex.join(["accelerate", "launch", "--config_file", path.name])
    usage = job.start(
        f"{assigned(job.environment())} {command}", "--machine_rank", "--main_process_ip"
    )
    return job.write(path, config, [f"{usage} SCRIPT.py", job.script_note()], **beside)
