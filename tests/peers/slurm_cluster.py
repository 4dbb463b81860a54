"""A Slurm controller for tests. It has no authentication, so it gets its own network namespace."""

import contextlib
import os
import shutil
import subprocess
import time
from pathlib import Path

import pytest

_PROGRAMS = ("slurmctld", "scontrol", "unshare", "nsenter", "ip")
# Slurm's name lookup needs a second address. The namespace lives until standard input closes.
_NAMESPACE = "ip link set lo up && ip addr add 127.0.0.2/8 dev lo && echo ready && exec cat"
_SETTINGS = """\
ClusterName=test
SlurmctldHost=localhost(127.0.0.1)
AuthType=auth/none
CredType=cred/none
StateSaveLocation={folder}
SlurmctldPidFile={folder}/slurmctld.pid
SelectType=select/cons_tres
"""


class Slurm:
    """Runs commands in the namespace of one cluster."""

    def __init__(self, folder: Path, holder: int, cleanup: contextlib.ExitStack) -> None:
        self.folder = folder
        self._enter = ["nsenter", f"--net=/proc/{holder}/ns/net"]
        self._env = os.environ | {"SLURM_CONF": str(folder / "slurm.conf")}
        self._cleanup = cleanup

    def start(self, *command: str) -> None:
        """Start a daemon that stays in the foreground. It is stopped with the cluster."""
        log = self._cleanup.enter_context((self.folder / f"{command[0]}.log").open("a"))
        daemon = subprocess.Popen(
            [*self._enter, *command], env=self._env, cwd=self.folder, stdout=log, stderr=log
        )
        self._cleanup.callback(daemon.wait)
        self._cleanup.callback(daemon.kill)

    def run(self, *command: str, env: dict[str, str] | None = None, check: bool = True) -> str:
        """Return the standard output of a command."""
        done = subprocess.run(
            [*self._enter, *command],
            env=self._env | (env or {}),
            cwd=self.folder,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        assert not (check and done.returncode), done.stdout + done.stderr
        return done.stdout

    def wait_for(self, text: str, *command: str) -> None:
        """Repeat a command until it prints `text`."""
        deadline = time.monotonic() + 60
        while text not in self.run(*command, check=False):
            logs = "".join(log.read_text() for log in self.folder.glob("*.log"))
            assert time.monotonic() < deadline, logs
            time.sleep(0.2)


@contextlib.contextmanager
def slurm_cluster(folder: Path, settings: str):
    """Start `slurmctld` in an empty folder; `settings` are further lines of `slurm.conf`.

    Skips the test without Slurm or the right to create a network namespace.
    """
    if not all(map(shutil.which, _PROGRAMS)):
        pytest.skip(f"needs {', '.join(_PROGRAMS)}")
    (folder / "slurm.conf").write_text(_SETTINGS.format(folder=folder) + settings)
    with contextlib.ExitStack() as cleanup:
        command = ["unshare", "--net", "sh", "-c", _NAMESPACE]
        holder = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        cleanup.enter_context(holder)
        if holder.stdout.readline() != "ready\n":
            pytest.skip("needs the right to create a network namespace")
        slurm = Slurm(folder, holder.pid, cleanup)
        slurm.start("slurmctld", "-D", "-c", "-i")
        slurm.wait_for("is UP", "scontrol", "ping")
        yield slurm
