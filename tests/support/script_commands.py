"""Runs a training script in bash, with stand-ins for the launchers, to learn its exact command."""

import shutil
import subprocess
import tempfile
from pathlib import Path

LAUNCHERS = ("swift", "llamafactory-cli", "trl", "axolotl", "accelerate", "torchrun", "python")
_STAND_IN = (
    '#!{bash}\nprintf "%s\\0" "${{0##*/}}" "$@" > {folder}/words\nenv -0 > {folder}/variables\n'
)


def command_of(script, folder=None):
    """Return the `words` and the `environment` of a script's last launcher, and its `folder`."""
    bash = shutil.which("bash")
    folder = folder or script.parent
    with tempfile.TemporaryDirectory() as name:
        tools = Path(name)
        for launcher in LAUNCHERS:
            (tools / launcher).write_text(_STAND_IN.format(bash=bash, folder=tools))
            (tools / launcher).chmod(0o755)
        for tool in ("env", "expr"):  # The script can run nothing else.
            (tools / tool).symlink_to(shutil.which(tool))

        subprocess.run([bash, script], cwd=folder, env={"PATH": name}, check=True)
        words = (tools / "words").read_text().split("\0")[:-1]
        assignments = (tools / "variables").read_text().split("\0")[:-1]

    environment = dict(assignment.split("=", 1) for assignment in assignments)
    del environment["PATH"]
    return {"words": words, "environment": environment, "folder": str(folder)}
