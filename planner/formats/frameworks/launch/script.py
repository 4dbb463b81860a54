"""The shell script that finds a node's rank, checks the node against the plan and runs torchrun.

The same script is started on every node. In outline, it is:

    hosts='gpu01 gpu02'
    nodes=2
    ...                    # `_NODE_RANK` sets $node_rank and $master.
    case "$node_rank" in
      (0|1) pool=a100 gpus=8 kind=A100 model=A100 least_mib=... ;;
    esac
    ...                    # `_CHECK` compares these values with the GPUs that the node shows.
    exec torchrun ... pretrain_gpt.py --num-layers 32 ... "$@"
"""

import re
import shlex
from collections.abc import Mapping
from itertools import groupby
from typing import TYPE_CHECKING

from planner.formats.frameworks.launch.ranks import Launch, Rank
from planner.formats.frameworks.megatron.entry import Command
from planner.formats.frameworks.megatron.job import VERSION
from planner.formats.frameworks.megatron.layout import arguments, comment
from planner.models.descriptions import hardware, names
from planner.models.descriptions.hostlist import hostlist
from planner.models.descriptions.nics import SLINGSHOT_SETTINGS

if TYPE_CHECKING:
    from planner.models.heterogeneous_training.input.machines import Cluster, Gpu

MEMORY_TOLERANCE = 0.1
"""ECC, or GB for GiB, changes a GPU's size by up to 7 %; two sizes of one model differ by more."""
_MIB = 2**20

_VARIANTS = "PCIE|NVL|ADA|MAX|SUPER| TI"
"""Words that tell the cards of one model apart, such as `PCIE` in `NVIDIA H100 PCIE`.

The pattern is applied to upper-case names, from the GPU catalog and from nvidia-smi.
"""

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
"""The lines that add the arguments for a short run on mock data, unless the user gives data."""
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
"""The lines that check the node. The last `awk` counts `gpus` down for each GPU of the planned
model, variant and memory. Of AMD's GPUs only the memory is read: their names depend on the driver,
and may be missing."""


def launch_script(launch: Launch, command: Command, usage: str = _USAGE, start: str = "") -> str:
    """Return the script for each node.

    `launch` assigns the ranks to GPUs, and `command` is what every rank runs. `usage` begins the
    comment at the top. A batch job gives its own lines as `start`, which must set `hosts`.
    """
    nodes = launch.ranks_by_node(allow_scattered=True)
    pool_of_node = [launch.pools[ranks[0].cluster] for ranks in nodes]
    if not start:
        has_host_names = all(pool.hosts for pool in pool_of_node)
        hosts = " ".join(ranks[0].host for ranks in nodes) if has_host_names else ""
        start = f"set -e\n\nhosts={shlex.quote(hosts)}"

    # Megatron-LM needs arguments for its data, whereas a recipe of TorchTitan has its own.
    setup = f"export {assigned(command.environment)}\n{command.prologue}"
    is_megatron = command.program.endswith(".py")
    if is_megatron:
        usage = f"For {VERSION}, in its checkout. {usage} Without data: 20 steps on mock data."
        setup += _MOCK_RUN

    # Patches are Python code that must run before the program, so an entry point wraps both. The
    # script writes that file itself, and so remains the only file to copy.
    program = command.program
    if command.patches:
        program = '"$folder/entry_point.py"'
        setup += "folder=$(mktemp -d 2>/dev/null || TMPDIR=/tmp mktemp -d)\n"
        setup += f"printf %s {shlex.quote(command.entry_point())} > {program}\n"

    # Consecutive nodes of one pool that use the same GPUs share a note and an arm of the `case`.
    notes = [usage, *command.notes]
    cases = ""
    gpus_of_node = [[rank.gpu for rank in ranks] for ranks in nodes]
    equal_nodes = groupby(range(len(nodes)), lambda node: (pool_of_node[node], gpus_of_node[node]))
    for (pool, gpus), group in equal_nodes:
        node_ranks = list(group)
        notes.append(_node_note(nodes, node_ranks, pool, len(gpus)))
        pattern = "|".join(map(str, node_ranks))
        cases += f"  ({pattern})\n{_node_lines(launch, command, pool, gpus)} ;;\n"

    has_slingshot = any(nic.protocol == "slingshot" for pool in pool_of_node for nic in pool.nics)
    if has_slingshot and len(nodes) > 1:
        notes.append(SLINGSHOT_SETTINGS)

    argument_lines = "".join(
        f"  {arguments({name: value}).rstrip()} \\\n" for name, value in command.settings.items()
    )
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
{setup}
exec {_TORCHRUN if command.uses_torchrun else "python3"} \\
  {program} \\
{argument_lines}\
  "$@"
"""


def _node_note(nodes: list[list[Rank]], node_ranks: list[int], pool: "Cluster", gpus: int) -> str:
    """Return a note such as "Node ranks 0-1: pool a, 8 x A100, on gpu[01-02]"."""
    first, last = node_ranks[0], node_ranks[-1]
    span = f"rank {first}" if first == last else f"ranks {first}-{last}"
    note = f"Node {span}: pool {pool.name}, {gpus} x {pool.gpu.name}"
    if pool.hosts:
        note += f", on {hostlist(nodes[node_rank][0].host for node_rank in node_ranks)}"
    return note


def _node_lines(launch: Launch, command: Command, pool: "Cluster", gpus: list[int]) -> str:
    """Return the lines that say what a node of a pool must have, and set its environment."""
    # The script compares hosts without their domains. Sites may share such short names, which then
    # do not tell the pool.
    own_short_names = {_short_name(host) for host in pool.hosts}
    all_hosts = (host for each in launch.pools.values() for host in each.hosts)
    other_hosts = " ".join(host for host in all_hosts if _short_name(host) not in own_short_names)
    node = {"pool": pool.name, "gpus": len(gpus), "kind": pool.gpu.name, "other_hosts": other_hosts}
    lines = f"    {assigned(node)}\n    {assigned(_expected_gpu(pool.gpu))}"

    # torchrun takes the first GPUs of a node, so any others must be selected. HIP's variable counts
    # within ROCR_VISIBLE_DEVICES, which is left to Slurm.
    variables = dict(command.pool_environment.get(pool.name, {}))
    if gpus != list(range(len(gpus))):
        devices = ",".join(map(str, gpus))
        variables |= {"CUDA_VISIBLE_DEVICES": devices, "HIP_VISIBLE_DEVICES": devices}
    if variables:
        lines += f"\n    export {assigned(variables)}"
    return lines


def _short_name(host: str) -> str:
    return host.partition(".")[0].lower()


def _expected_gpu(gpu: "Gpu") -> dict[str, object]:
    """Return the values that `_CHECK` compares with each GPU; an empty or zero one is skipped."""
    least_mib = round(gpu.memory * (1 - MEMORY_TOLERANCE) / _MIB)
    keys = names.matches(gpu.name, hardware.catalog("gpus"))  # The entries that the name may mean.
    if not keys:  # A GPU that is not in the catalog only needs its memory.
        return {"model": "", "variant": "", "least_mib": least_mib, "most_mib": 0}

    # The model is the first word with a digit: `A100` in `A100-80G`. Keys that start with `MI` are
    # AMD Instinct GPUs, all of which `_CHECK` names "AMD".
    key = keys[0]
    model = "AMD" if key.startswith("MI") else re.findall(r"[A-Z]*\d\w*", key)[0]

    # The name may match several entries, which differ in their memory.
    entries = [hardware.Gpu.model_validate(hardware.look_up("gpus", each)) for each in keys]
    largest_memory = max(gpu.memory, *(entry.memory for entry in entries))
    most_mib = round(largest_memory * (1 + MEMORY_TOLERANCE) / _MIB)

    # The variant is checked only if the GPU's link bandwidth is the catalog's. A user who gave
    # another one may mean another variant of the card.
    variant = ""
    if all(entry.link_bandwidth == gpu.link_bandwidth for entry in entries):
        word = re.search(_VARIANTS, key.upper().replace("-", " "))
        variant = word[0] if word else "plain"
    return {"model": model, "variant": variant, "least_mib": least_mib, "most_mib": most_mib}


def assigned(variables: Mapping[str, object]) -> str:
    """Return variables as the assignments of a shell."""
    return " ".join(f"{name}={shlex.quote(str(value))}" for name, value in variables.items())
