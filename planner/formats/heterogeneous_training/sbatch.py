"""The launch script as a Slurm batch job, heterogeneous where there are several pools."""

import logging
import shlex
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format, Target
from planner.formats.frameworks.huggingface.write import TrainerJob
from planner.formats.frameworks.launch.names import by_pool
from planner.formats.frameworks.launch.ranks import PROBLEMS, Launch, save
from planner.formats.frameworks.launch.script import launch_script
from planner.formats.frameworks.launch.transports import pool_variables
from planner.formats.frameworks.megatron.entry import Command
from planner.formats.heterogeneous_training import megatron
from planner.formats.options import Options
from planner.models.descriptions.hostlist import hostlist

if TYPE_CHECKING:
    from planner.models.heterogeneous_training import Instance
    from planner.results.result import Result

_SELECTORS = {x: f"Slurm's --{x}: `X`, or by pool `a=X b=Y`" for x in ("partition", "constraint")}
FORMAT = Format(
    name="sbatch",
    summary="A Slurm batch job for Megatron-LM, TorchTitan or TRL, on one or several pools.",
    problems=PROBLEMS,
    suffixes=(".sbatch", ".sh"),
    write="planner.formats.heterogeneous_training.sbatch:write",
    options={**megatron.FORMAT.options, **_SELECTORS},
    target=Target(
        program="Slurm",
        loaded_in=("Slurm 22.05.8",),
        test="test_launchers.py::test_sbatch",
        note="All nodes are one machine, with stand-ins for nvidia-smi and torchrun.",
    ),
)

_USAGE = "Submit it with: sbatch --account=ACCOUNT --time=MINUTES THIS_FILE [your arguments]."
_SIZE = "#SBATCH --nodes={nodes} --ntasks-per-node=1 --gpus-per-node={gpus} --exclusive --mem=0\n"
_START = """
{components}
set -e
if [ "$1" != --on-node ]; then
  hosts=$(scontrol show hostnames "{hosts}") host_file=${{HOSTFILE:-$SLURM_HOSTFILE}}
  listed=$([ ! -f "$host_file" ] ||
    awk '{{ sub(/[#\\r].*/, "") }} NF && !seen[$1]++ {{ print $1 }}' "$host_file")
  if [ "$(echo "$listed" | sort)" = "$(echo "$hosts" | sort)" ]; then
    hosts=$listed
  elif [ -n "$host_file" ]; then
    echo "$0: warning: ignored $host_file, which must list exactly the job's nodes:" $hosts >&2
  fi
  unset NODE_RANK MASTER_ADDR HOSTFILE SLURM_HOSTFILE
  # Only this node has the file. Unbound, torchrun's workers get all cores instead of one.
  exec srun{groups} --kill-on-bad-exit=1 --cpu-bind=none \\
    sh -c "$(cat "$0")" launch --on-node "$hosts" "$@"
fi
hosts=$2; shift 2"""
_RECIPE = Command(
    "-m torchtitan.train",
    {"module": "recipe", "config": "plan"},
    {"PYTORCH_ALLOC_CONF": "expandable_segments:True"},
    ["Submit it in the folder of recipe.py, the export `torchtitan`."],
)
_SFT = Command(
    "-m trl.scripts.sft",
    {"config": "sft.yaml"},
    _RECIPE.environment,
    ["Submit it in the folder of sft.yaml, the export `trl`."],
)

log = logging.getLogger(__name__)


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write one file; raises `CapabilityError` for a plan that stock Megatron-LM cannot run."""
    launch = Launch(result, instance, "A batch job", options)
    return write_job(launch, command_of(launch, options), path, options)


def command_of(launch: Launch, options: Options) -> Command:
    """Return what every rank runs, in the plan's framework."""
    if launch.layout().framework == "torchtitan":
        return _RECIPE._replace(pool_environment=pool_variables(launch, options))
    if launch.view.training.uses_trainer:
        job = TrainerJob(launch, options)
        return _SFT._replace(pool_environment=job.pool_variables, uses_torchrun=job.is_distributed)
    return megatron.command_of(launch, options)


def write_job(launch: Launch, command: Command, path: Path, options: Options) -> list[Path]:
    """Write the batch job that runs a command."""
    if not command.uses_torchrun:
        fix = "give the command that starts it to `sbatch --gpus=1 --wrap`"
        raise launch.refusal("a process without torchrun", fix)
    selectors = {name: by_pool(options, name, list(launch.pools)) for name in _SELECTORS}
    nodes = (node[0] for node in launch.nodes(may_renumber=True))
    runs = [list(run) for _, run in groupby(nodes, lambda node: node.cluster)]
    notes, components, hosts = [_USAGE], [], []
    for number, run in enumerate(runs):
        pool = launch.pools[run[0].cluster]
        own = {name: given[pool.name] for name, given in selectors.items() if pool.name in given}
        if pool.hosts:
            own["nodelist"] = hostlist(node.host for node in run)
        elif len(runs) > 1 and not own:
            # Slurm refuses this name, where it would otherwise choose nodes of any pool.
            own["partition"] = "_".join(["FILL_IN_FOR", *pool.name.split()])
            notes.append(f"Replace {own['partition']}, or export with `hosts` or `partition`.")
        size = _SIZE.format(nodes=len(run), gpus=pool.gpus_per_node)
        components.append(size + "".join(f"#SBATCH --{x}={shlex.quote(own[x])}\n" for x in own))
        allocated = "$SLURM_JOB_NODELIST" + f"_HET_GROUP_{number}" * (len(runs) > 1)
        hosts.append(own.get("nodelist", allocated))
    start = _START.format(
        components="#SBATCH hetjob\n".join(components),
        hosts=",".join(hosts),
        groups=f" --het-group=0-{len(runs) - 1}" * (len(runs) > 1),
    )
    written = save(path, launch_script(launch, command, " ".join(notes), start))
    for note in (*notes, *command.notes):
        log.warning("%s", note)
    return written
