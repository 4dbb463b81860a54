"""Runs an exported script with a `python3` that only reports how it was called."""

import json
import os
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path

_REPORT = """
import json, os, sys
variables = {name: value for name, value in os.environ.items() if name.startswith("SGLANG_")}
print(json.dumps([sys.argv[1:], variables]))
"""


def python_call(script, *arguments, **variables):
    """Return the arguments of Python, and SGLang's variables; raises `CalledProcessError`."""
    with tempfile.TemporaryDirectory() as folder:
        python = Path(folder, "python3")
        command = shlex.join([sys.executable, "-S", "-c", _REPORT])
        python.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        python.chmod(0o755)

        done = subprocess.run(
            ["sh", str(script), *arguments],
            cwd=folder,
            env={"PATH": f"{folder}:{os.defpath}", **variables},
            capture_output=True,
            text=True,
            check=True,
        )
    return json.loads(done.stdout)
