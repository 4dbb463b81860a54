"""The command that an exported script gives to Megatron-LM."""

import json
import os
import re
import subprocess
import sys

_TORCHRUN = """
import json, os, sys
start = next(at for at, word in enumerate(sys.argv) if word.endswith(".py"))
command = {"words": sys.argv[start:]}
if not sys.argv[start].startswith("pretrain_"):
    command["entry_point"] = open(sys.argv[start]).read()
print(json.dumps([command, dict(os.environ)]))
"""


def megatron_command(script, gpus, *arguments, node=0, **further):
    """Run a script with a `torchrun` that only writes down its command; return that file."""
    torchrun = script.parent / "torchrun"
    torchrun.write_text(f"#!{sys.executable}\n{_TORCHRUN}")
    torchrun.chmod(0o755)
    given = {"PATH": f"{script.parent}{os.pathsep}{os.defpath}", "NODE_RANK": str(node)}
    given |= {"MASTER_ADDR": "localhost", "SKIP_NODE_CHECK": "1"}
    command, variables = json.loads(subprocess.check_output(["sh", script, *arguments], env=given))
    environment = {
        name: x for name, x in variables.items() if name.startswith(("CUDA", "NCCL", "UB_"))
    }
    path = script.with_suffix(f".{node}.json" if node else ".json")

    # The script names the GPU that this node must have, and its least memory.
    name, mib = re.search(
        rf"[(|]{node}(?:\|\d+)*\)\n.* kind='?([\w-]+).*\n.* least_mib=(\d+)", script.read_text()
    ).groups()
    command["gpu"] = {"name": name, "memory": int(mib) << 20}
    path.write_text(json.dumps(command | {"environment": environment, "gpus": gpus} | further))
    return path
