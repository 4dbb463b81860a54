"""The shell script that finds a node's rank, checks the node against the plan and runs torchrun."""

import re
import shlex
from collections.abc import Mapping
from itertools import groupby
from typing import TYPE_CHECKING

from planner.formats.frameworks.launch.ranks import Launch
from planner.formats.frameworks.megatron.entry import Command
from planner.formats.frameworks.megatron.job import VERSION
from planner.formats.frameworks.megatron.layout import arguments, comment
from planner.models.descriptions import hardware, names
from planner.models.descriptions.hostlist import hostlist

if TYPE_CHECKING:
    from planner.models.heterogeneous_training.input.machines import Cluster, Gpu

MEMORY_TOLERANCE = 0.1
"""ECC, or GB for GiB, changes a GPU's size by up to 7 %; two sizes of one model differ by more."""

_VARIANTS = "PCIE|NVL|ADA|MAX|SUPER| TI"
"""Words that tell the cards of one model apart, in the catalog and for nvidia-smi."""

TRIAL_ARGUMENTS = (
    "--lr 1e-4 --eval-iters 0 --eval-interval 1000 --log-interval 1 --log-throughput --manual-gc"
)
_MOCK_RUN = f"""\
case "$*" in
  (*data-path*|*data-args-path*|*--mock-data*|*--tokenizer*|*--train-samples*) ;;
  (*) [ $# -eq 0 ] || echo "$0: no data given, so this is a trial on random tokens." >&2
    set -- --mock-data --tokenizer-type NullTokenizer --split 100,0,0 --train-iters 20 \\
      {TRIAL_ARGUMENTS} "$@" ;;
esac
"""
_TORCHRUN = """torchrun --nnodes "$nodes" --node-rank "$node_rank" --nproc-per-node "$gpus" \\
  --master-addr "$master" --master-port "${MASTER_PORT:-29500}\""""

_USAGE = (
    "Once on each node: sh THIS_FILE [your arguments]. The node rank comes from NODE_RANK (with "
    "MASTER_ADDR, the address of node rank 0), else from the order of the hosts in HOSTFILE or "
    "SLURM_HOSTFILE, else from the hosts below (export option `hosts`), else from srun."
)

_NODE_RANK = r"""
fail() { echo "$0: $*" >&2; exit 2; }
place() { # The position of host $1 among the words of $2, with or without its domain.
  list=$(echo "$2" | tr -s ' ' '\n')
  { echo "$list" | grep -Fixn -e "$1" || echo "$list" | cut -d. -f1 | grep -Fixn -e "${1%%.*}"; } |
    awk -F: '{ line = $1 } END { if (NR == 1) print line }'
}
name=${SLURMD_NODENAME:-$(uname -n)} host_file=${HOSTFILE:-$SLURM_HOSTFILE}
if [ -n "$host_file" ] && { [ -z "$NODE_RANK" ] || [ -z "$MASTER_ADDR" ]; }; then
  [ -r "$host_file" ] || fail "Cannot read $host_file. Put it on a shared file system."
  hosts=$(awk '{ sub(/[#\r].*/, "") } NF && !seen[$1]++ { print $1 }' "$host_file")
  [ "$(echo "$hosts" | wc -w)" -eq "$nodes" ] || fail "$host_file must list $nodes hosts."
elif [ "$nodes" -eq 1 ]; then
  hosts=localhost NODE_RANK=${NODE_RANK:-0}
elif [ -z "$hosts$MASTER_ADDR" ] && [ -n "$SLURM_STEP_NODELIST" ]; then
  hosts=$(scontrol show hostnames "$SLURM_STEP_NODELIST")
fi
[ "${SLURM_LOCALID:-0}" -eq 0 ] || fail "Start one task per node (--option tasks_per_node=1)."
node_rank=${NODE_RANK:-$SLURM_NODEID} master=${MASTER_ADDR:-${hosts%%[[:space:]]*}}
[ -n "$master" ] || fail "The plan lacks host names. Set HOSTFILE, or NODE_RANK and MASTER_ADDR."
if [ -z "$NODE_RANK" ] && [ -n "$hosts" ]; then
  line=$(place "$name" "$hosts") master_line=$(place "$master" "$hosts")
  [ -n "$line" ] || fail "${host_file:-The plan} must list $name, or set NODE_RANK."
  [ "${master_line:-1}" -eq 1 ] || fail "MASTER_ADDR=$master is not node rank 0. Unset it."
  node_rank=$((line - 1))
fi
"""
"""The lines that find the node rank by host name, since SLURM_NODEID follows Slurm's order."""

_CHECK = rf"""
mismatch() {{
  problem="node rank $node_rank is planned for $gpus x $kind in pool $pool, but $name $1."
  [ "$SKIP_NODE_CHECK" = 1 ] || fail "$problem Use a node of that pool, or set SKIP_NODE_CHECK=1."
  echo "$0: warning: $problem" >&2
}}
[ -z "$(place "$name" "$other_hosts")" ] || mismatch "is a host of another pool"
for visible in "$CUDA_VISIBLE_DEVICES" "$HIP_VISIBLE_DEVICES" "$ROCR_VISIBLE_DEVICES"; do
  [ -z "$visible" ] || [ "$(echo "$visible" | tr , ' ' | wc -w)" -ge "$gpus" ] ||
    mismatch "has *_VISIBLE_DEVICES=$visible"
done
if {{ command -v nvidia-smi || command -v rocm-smi || command -v amd-smi; }} >/dev/null; then
  found=$(nvidia-smi --query-gpu=name,memory.total --format=csv,noheader 2>/dev/null) ||
    found=$({{ rocm-smi --showmeminfo vram || amd-smi metric --mem-usage; }} 2>/dev/null | awk '
      /Total Memory|TOTAL_VRAM/ {{ print "AMD GPU, " int(/MB/ ? $2 : $NF / 2^20) " MiB" }}')
  [ -n "$found" ] || mismatch "shows no GPU ($(nvidia-smi 2>&1 | head -n 1))"
  echo "$found" | awk -F, -v gpus="$gpus" -v model="$model" -v variant="$variant" \
    -v least="$least_mib" -v most="$most_mib" '
    {{ card = " " toupper($1) " "; gsub(/[^A-Z0-9]/, " ", card); mib = $2 + 0
      own = match(card, /{_VARIANTS}/) ? substr(card, RSTART, RLENGTH) : "plain" }}
    NF && (!model || index(card, " " model " ")) && (!variant || own == variant) &&
      (!mib || mib >= least && (!most || mib <= most)) {{ gpus-- }} END {{ exit (gpus > 0) }}' ||
    mismatch "has $(echo "$found" | grep -c .) GPUs ($(echo "$found" | sort -u))"
else
  echo "$0: warning: without nvidia-smi, rocm-smi or amd-smi, $name is not checked for $kind." >&2
fi
"""
"""Of AMD's GPUs only the memory is read: their names depend on the driver, and may be missing."""


def launch_script(launch: Launch, command: Command, usage: str = _USAGE, start: str = "") -> str:
    """Return the script for each node; a batch job has its own lines to `start` and set `hosts`."""
    nodes = launch.nodes(may_renumber=True)
    is_named = all(launch.pools[node[0].cluster].hosts for node in nodes)
    hosts = " ".join(node[0].host for node in nodes) if is_named else ""
    start = start or f"set -e\n\nhosts={shlex.quote(hosts)}"
    notes, cases = [usage, *command.notes], ""
    kinds = [(launch.pools[node[0].cluster], [rank.gpu for rank in node]) for node in nodes]
    for (pool, gpus), group in groupby(range(len(nodes)), kinds.__getitem__):
        own = list(group)
        ranks = f"ranks {own[0]}-{own[-1]}" if len(own) > 1 else f"rank {own[0]}"
        where = f", on {hostlist(nodes[at][0].host for at in own)}" if pool.hosts else ""
        notes.append(f"Node {ranks}: pool {pool.name}, {len(gpus)} x {pool.gpu.name}{where}")
        cases += f"  ({'|'.join(map(str, own))})\n{_node_lines(launch, command, pool, gpus)} ;;\n"
    if len(nodes) > 1 and any(x.protocol == "slingshot" for pool, _ in kinds for x in pool.nics):
        notes.append("Without its libfabric plugin (Frontier: rccl-net-plugin), RCCL uses TCP.")
    exports = f"export {assigned(command.environment)}\n{command.prologue}"
    rows = "".join(
        f"  {arguments({name: value}).rstrip()} \\\n" for name, value in command.settings.items()
    )
    program = command.program
    if program.endswith(".py"):  # Megatron-LM; a recipe of TorchTitan has its own data.
        notes[0] = f"For {VERSION}, in its checkout. {usage} Without data: 20 steps on mock data."
        exports += _MOCK_RUN
    if command.patches:  # The script writes the entry point, so that it is the only file to copy.
        program = '"$folder/entry_point.py"'
        exports += "folder=$(mktemp -d 2>/dev/null || TMPDIR=/tmp mktemp -d)\n"
        exports += f"printf %s {shlex.quote(command.entry_point())} > {program}\n"
    return f"""\
#!/bin/sh
{comment(notes)}
{start}
nodes={len(nodes)}
{_NODE_RANK}
case "$node_rank" in
{cases}\
  (*) fail "Set NODE_RANK to a number from 0 to {len(nodes) - 1}." ;;
esac
{_CHECK}
{exports}
exec {_TORCHRUN if command.uses_torchrun else "python3"} \\
  {program} \\
{rows}\
  "$@"
"""


def _node_lines(launch: Launch, command: Command, pool: "Cluster", gpus: list[int]) -> str:
    """Return what a node of a pool must have, and its environment."""
    # Sites may share short names, which then do not tell the pool.
    own = {host.partition(".")[0].lower() for host in pool.hosts}
    hosts = (host for each in launch.pools.values() for host in each.hosts)
    others = " ".join(host for host in hosts if host.partition(".")[0].lower() not in own)
    variables = dict(command.pool_environment.get(pool.name, {}))
    if gpus != list(range(len(gpus))):
        # HIP's variable counts within ROCR_VISIBLE_DEVICES, which is left to Slurm.
        devices = ",".join(map(str, gpus))
        variables |= {"CUDA_VISIBLE_DEVICES": devices, "HIP_VISIBLE_DEVICES": devices}
    node = {"pool": pool.name, "gpus": len(gpus), "kind": pool.gpu.name, "other_hosts": others}
    exports = f"\n    export {assigned(variables)}" if variables else ""
    return f"    {assigned(node)}\n    {assigned(_signature(pool.gpu))}{exports}"


def _signature(gpu: "Gpu") -> dict[str, object]:
    """Return what the query must show; a GPU that is not in the catalog only needs its memory."""
    model, variant, most = "", "", 0.0
    if keys := names.matches(gpu.name, hardware.catalog("gpus")):
        cards = [hardware.Gpu.model_validate(hardware.look_up("gpus", key)) for key in keys]
        model = "AMD" if keys[0].startswith("MI") else re.findall(r"[A-Z]*\d\w*", keys[0])[0]
        most = max(gpu.memory, *(card.memory for card in cards)) * (1 + MEMORY_TOLERANCE)
        # With other links, the name of one card may have been borrowed for another.
        if all(card.link_bandwidth == gpu.link_bandwidth for card in cards):
            variant = next(iter(re.findall(_VARIANTS, keys[0].upper().replace("-", " "))), "plain")
    least, most = round(gpu.memory * (1 - MEMORY_TOLERANCE) / 2**20), round(most / 2**20)
    return {"model": model, "variant": variant, "least_mib": least, "most_mib": most}


def assigned(variables: Mapping[str, object]) -> str:
    """Return variables as the assignments of a shell."""
    return " ".join(f"{name}={shlex.quote(str(value))}" for name, value in variables.items())
