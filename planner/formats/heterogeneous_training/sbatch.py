"""The launch script as a Slurm batch job, heterogeneous where there are several pools."""

# A pool is a set of equal nodes. Each pool becomes one component of the job:
#
#     #SBATCH --nodes=4 --ntasks-per-node=1 --gpus-per-node=8 --exclusive --mem=0
#     #SBATCH --partition=a100
#     #SBATCH hetjob
#     #SBATCH --nodes=2 --ntasks-per-node=1 --gpus-per-node=8 --exclusive --mem=0
#     #SBATCH --partition=h100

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
from planner.formats.frameworks.launch.transports import nic_notes, pool_variables
from planner.formats.frameworks.megatron.entry import Command
from planner.formats.heterogeneous_training import megatron
from planner.formats.options import Options
from planner.models.descriptions.hostlist import hostlist

if TYPE_CHECKING:
    from planner.models.heterogeneous_training import Instance
    from planner.results.result import Result

_SELECTORS = {
    name: f"Slurm's --{name}: `X`, or by pool `a=X b=Y`" for name in ("partition", "constraint")
}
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

# The start of the script, which runs twice:
# 1. Slurm runs it on one node. It lists the job's hosts, in the order of a host file if that has
#    exactly these hosts. Then it starts its own text on every node, with `--on-node HOSTS`.
# 2. On each node, it takes the hosts from its arguments and goes on into the usual launch script.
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

_RUNS_FILE = (
    "The job runs {file} in the folder where you submit it, even if that file holds an older plan. "
    "Write this plan there first: `planner export {format} RESULT -o {file}`."
)
_TORCHTITAN = Command(
    program="-m torchtitan.train",
    settings={"module": "recipe", "config": "plan"},
    environment={"PYTORCH_ALLOC_CONF": "expandable_segments:True"},
    notes=[_RUNS_FILE.format(file="recipe.py", format="torchtitan")],
)
_TRL = Command(
    program="-m trl.scripts.sft",
    settings={"config": "sft.yaml"},
    environment=_TORCHTITAN.environment,
    notes=[_RUNS_FILE.format(file="sft.yaml", format="trl")],
)

log = logging.getLogger(__name__)


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write one file; raises `CapabilityError` for a plan that stock Megatron-LM cannot run."""
    launch = Launch(result, instance, "A batch job", options)
    return write_job(launch, command_of(launch, options), path, options)


def command_of(launch: Launch, options: Options) -> Command:
    """Return what every rank runs, in the plan's framework."""
    # `pool_environment` holds further environment variables for the nodes of each pool.
    if launch.layout().framework == "torchtitan":
        command = _TORCHTITAN._replace(pool_environment=pool_variables(launch, options))
    elif launch.view.training.uses_trainer:  # Hugging Face's Trainer, which TRL starts.
        job = TrainerJob(launch, options)
        command = _TRL._replace(
            pool_environment=job.pool_variables, uses_torchrun=job.is_distributed
        )
    else:
        return megatron.command_of(launch, options)

    run_notes = launch.run.notes("which that file must set")
    return command._replace(notes=[*command.notes, *run_notes, *nic_notes(launch)])


def write_job(launch: Launch, command: Command, path: Path, options: Options) -> list[Path]:
    """Write the batch job that runs a command."""
    if not command.uses_torchrun:
        fix = "give the command that starts it to `sbatch --gpus=1 --wrap`"
        raise launch.refusal("a process without torchrun", fix)

    # The user's `partition` and `constraint`, each as a map from the name of a pool to its value.
    selectors = {name: by_pool(options, name, list(launch.pools)) for name in _SELECTORS}

    first_ranks = (ranks[0] for ranks in launch.ranks_by_node(allow_scattered=True))
    hosts_by_component = [
        (launch.pools[pool_name], [rank.host for rank in ranks])
        for pool_name, ranks in groupby(first_ranks, lambda rank: rank.cluster)
    ]
    is_heterogeneous = len(hosts_by_component) > 1

    notes = [_USAGE]
    headers = []
    node_lists = []
    for component, (pool, hosts) in enumerate(hosts_by_component):
        flags = {name: given[pool.name] for name, given in selectors.items() if pool.name in given}
        if pool.hosts:  # The instance names the pool's hosts; `hostlist` writes `gpu[01-04]`.
            flags["nodelist"] = hostlist(hosts)
        elif is_heterogeneous and not flags:
            # Nothing selects this pool's nodes, so Slurm could choose those of any pool. It refuses
            # this placeholder instead, until the user replaces it.
            flags["partition"] = "_".join(["FILL_IN_FOR", *pool.name.split()])
            notes.append(f"Replace {flags['partition']}, or export with `hosts` or `partition`.")
        headers.append(_header(len(hosts), pool.gpus_per_node, flags))

        # Without host names, the script reads the nodes that Slurm has allocated.
        allocated = "$SLURM_JOB_NODELIST"
        if is_heterogeneous:
            allocated += f"_HET_GROUP_{component}"
        node_lists.append(flags.get("nodelist", allocated))

    start = _START.format(
        components="#SBATCH hetjob\n".join(headers),
        hosts=",".join(node_lists),
        groups=f" --het-group=0-{len(headers) - 1}" if is_heterogeneous else "",
    )
    written = save(path, launch_script(launch, command, usage=" ".join(notes), start=start))
    for note in (*notes, *command.notes):
        log.warning("%s", note)
    return written


def _header(nodes: int, gpus_per_node: int, flags: dict[str, str]) -> str:
    """Return the `#SBATCH` lines of one component."""
    header = _SIZE.format(nodes=nodes, gpus=gpus_per_node)
    for name, value in flags.items():
        header += f"#SBATCH --{name}={shlex.quote(value)}\n"
    return header
