"""Python in a process to which the permissions of files apply, even if the tests run as root."""

import os
import shutil
import subprocess
import sys

import pytest


def run_python(code: str, *arguments: object, **settings) -> str:
    """Return the output of a script, which must succeed."""
    command = [sys.executable, "-c", code, *map(str, arguments)]
    if os.geteuid() == 0:
        if not shutil.which("setpriv"):
            pytest.skip("root needs setpriv to give up its capabilities")
        command = ["setpriv", "--bounding-set=-all", "--inh-caps=-all", *command]
    done = subprocess.run(command, capture_output=True, text=True, check=False, **settings)
    assert done.returncode == 0, done.stderr
    return done.stdout
