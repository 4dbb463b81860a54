"""The shell script that starts SGLang on each node, with the expert map that lies beside it."""

import shlex
import textwrap
from collections.abc import Mapping
from typing import Any

from planner.formats.expert_placement.sglang_launch import Launch
from planner.loading.shared.keys import written_model_name
from planner.models.descriptions.names import normalised
from planner.models.descriptions.number_formats import has_width
from planner.models.expert_placement.input.engine_support import (
    CHECKPOINTS,
    SGLANG,
    UNKNOWN,
    family_of,
)
from planner.models.expert_placement.input.fields import Model
from planner.models.expert_placement.input.model_sizes import named_format

_NODE_VARIABLES = """\
node_rank=${NODE_RANK:-${SLURM_NODEID:?Set NODE_RANK to the number of this node, from 0.}}
master=${MASTER_ADDR:?Set MASTER_ADDR to the address of node 0.}:${MASTER_PORT:-29500}
"""


def script_of(launch: Launch, nodes: int, map_name: str, repository: str | None) -> str:
    """Return the script for the file `map_name`; without flags, one that only says why."""
    # Writing no script would leave that of an earlier export beside a map that it does not fit.
    if launch.obstacle:
        message = f"No flags are known to start {SGLANG} with this map: {launch.obstacle}."
        return f"#!/bin/sh\necho {shlex.quote(message)} >&2\nexit 1\n"

    lines = ["#!/bin/sh", *_comments(launch, nodes, repository), "set -e", ""]
    if nodes > 1:
        lines.append(_NODE_VARIABLES)
    for name, value in launch.variables.items():
        lines.append(f"export {name}={shlex.quote(value)}")

    arguments = []
    if repository:
        arguments.append(shlex.join(["--model-path", repository]))
    arguments.append(f'--init-expert-location "$(dirname -- "$0")"/{shlex.quote(map_name)}')
    arguments += [shlex.join(flag.split()) for flag in launch.flags]
    if nodes > 1:
        arguments.append('--node-rank "$node_rank" --dist-init-addr "$master"')

    # SGLang takes the last value of a flag, so the user's arguments win.
    command = ["exec python3 -m sglang.launch_server", *arguments, '"$@"']
    lines.append(" \\\n  ".join(command))
    return "\n".join(lines) + "\n"


def _comments(launch: Launch, nodes: int, repository: str | None) -> list[str]:
    usage = "sh THIS_FILE" if repository else "sh THIS_FILE --model-path MODEL"
    where = "Run it as"
    if nodes > 1:
        where = f"On each of the {nodes} nodes, set NODE_RANK and MASTER_ADDR, and run it as"

    paragraphs = [
        f"Starts {SGLANG} with the expert map in the folder of this file.",
        f"{where} `{usage}`.",
        "Further arguments, such as `--host` or `--trust-remote-code`, go to SGLang.",
        *launch.notes,
    ]
    lines = []
    for paragraph in paragraphs:
        wrapped = textwrap.wrap(paragraph, 98, break_on_hyphens=False)
        lines += [f"# {line}" for line in wrapped]
    return lines


def repository_of(written: Mapping[str, Any], model: Model) -> str | None:
    """Return the id of the checkpoint that the input names, if it has the planned weights."""
    name = written_model_name(written)
    if name is None:
        return None

    if "/" in name:
        repository = name.strip()
        weight_format = named_format(name) or "BF16"
    else:
        # With further words, as in `deepseek-v3-0324`, a name means another checkpoint.
        repository = CHECKPOINTS.get(model.name or "", "")
        known_names = (model.name or "", repository.rpartition("/")[2])
        if normalised(name) not in map(normalised, known_names):
            return None
        weight_format = (family_of(model.name) or UNKNOWN).precision

    if weight_format == "other":
        return repository if model.weight_format == "other" else None
    has_format = model.weight_format in (None, weight_format, f"{weight_format}-experts")
    has_weights = has_format and has_width(weight_format, model.bytes_per_weight)
    return repository if repository and has_weights else None
