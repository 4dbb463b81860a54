"""Real launchers give ranks in the order of our host files. All nodes are this machine."""

import importlib.util
import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from launch_plans import job, pipeline
from rank_groups import rank_groups

import planner as pl

from .slurm_cluster import slurm_cluster

HOSTS = ["n3", "n1", "n4", "n2"]
RANKS = [f"{rank} {HOSTS[rank // 2]}" for rank in range(8)]
# Without other networks, a launcher cannot reach a real host of the same name.
_ISOLATED = ["unshare", "--net", "--uts", "sh", "-ec"]
_LOOPBACK = "ip link set lo up; ip addr add 127.0.0.2/8 dev lo; "


def needs(module):
    return pytest.mark.skipif(not importlib.util.find_spec(module), reason=f"needs {module}")


@pytest.fixture
def export(tmp_path, caplog):
    """Return a function that exports a job with two GPUs per host, and returns the notes."""

    def write(format, name, hosts=HOSTS, **options):
        instance = job("llama-3-8b", nodes=len(hosts))
        instance["clusters"][0] |= {"gpus_per_node": 2, "hosts": hosts}
        result = pl.evaluate(instance, pipeline([32], 2, data=len(hosts)))
        caplog.clear()
        pl.export(result, format, tmp_path / name, options=options)
        return caplog.text.replace("\\\n", "").splitlines()

    return write


def program(path, text):
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return str(path)


def starting(word, lines):
    return next(line for line in lines if line.startswith(word))


def isolated(script, folder):
    """Return the sorted output lines of a script that has only a loopback device."""
    probe = [*_ISOLATED, _LOOPBACK]
    if not shutil.which("unshare") or subprocess.run(probe, check=False).returncode:
        pytest.skip("needs the right to create a network namespace")
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
    done = subprocess.run(
        [*_ISOLATED, _LOOPBACK + script],
        cwd=folder,
        env=os.environ | {"PATH": path},
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return sorted(done.stdout.splitlines())


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("mpirun"), reason="needs Open MPI")
@pytest.mark.parametrize(
    ("format", "launch_node", "variables"),
    [
        ("hostfile", "n3", ""),
        ("slurm-hostfile", "n4", ""),
        (
            "slurm-hostfile",
            "n1",
            "SLURM_JOBID=1 SLURM_NODELIST=n[1-4] SLURM_TASKS_PER_NODE=2,2,2,2",
        ),
    ],
)
def test_mpirun(export, tmp_path, format, launch_node, variables):
    """With `slots`, mpirun would put its own node first, or follow the order of an allocation."""
    command = starting("mpirun", export(format, "hosts"))
    # In place of ssh: run the daemon here, under the node's name.
    agent = program(
        tmp_path / "agent", 'host=$1; shift; exec unshare --uts sh -c "hostname $host; $*"'
    )
    report = program(tmp_path / "report", 'echo "$OMPI_COMM_WORLD_RANK $(hostname)"')
    local = f"--allow-run-as-root --mca plm_rsh_agent {agent} --mca oob_tcp_if_include lo"
    local += " --mca plm rsh --mca rtc ^hwloc --bind-to none"
    command = command.replace("PROGRAM", f"{local} {report}")
    assert isolated(f"hostname {launch_node}; {variables} {command}", tmp_path) == RANKS


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("slurmd"), reason="needs slurmd")
def test_srun(export, tmp_path):
    folder = tmp_path / "slurm"
    folder.mkdir()
    settings = (
        f"SlurmdSpoolDir={folder}/%n\nSlurmdPidFile={folder}/%n.pid\nMpiDefault=none\n"
        "ProctrackType=proctrack/pgid\nTaskPlugin=task/none\nSlurmdParameters=config_overrides\n"
        "NodeName=n[1-4] NodeHostname=localhost NodeAddr=127.0.0.1 Port=[7001-7004] CPUs=2\n"
        "PartitionName=all Default=YES Nodes=ALL\n"
    )
    report = program(tmp_path / "report", 'echo "$SLURM_PROCID $SLURMD_NODENAME"')
    program(tmp_path / "torchrun", 'echo "$SLURMD_NODENAME $*"')
    variables = {"PATH": f"{tmp_path}{os.pathsep}{os.environ['PATH']}"}
    # The script is made for another order, as before `rank_placement` is solved.
    export("megatron", "slurm/start.sh", sorted(HOSTS))
    with slurm_cluster(folder, settings) as slurm:
        for host in HOSTS:
            (folder / host).mkdir()
            slurm.start("slurmd", "-D", "-N", host)
        slurm.wait_for("4 idle", "sinfo", "--noheader", "--format=%D %t")

        def allocated(*lines):
            command = ["salloc", "--nodes=4", "--exclusive", "sh", "-ec", "\n".join(lines)]
            return sorted(slurm.run(*command, env=variables).splitlines())

        notes = export("slurm-hostfile", "tasks")
        srun = starting("srun", notes).replace("PROGRAM", report)
        assert allocated(starting("export", notes), srun) == RANKS

        notes = export("slurm-hostfile", "nodes", tasks_per_node=1)
        first = notes.index(starting("srun", notes))
        for command in (notes[first : first + 2], notes[-1:]):
            started = [line.split() for line in allocated(starting("export", notes), *command)]
            assert len(started) == len(HOSTS)
            for host, *words in started:
                assert words[words.index("--node-rank") + 1] == str(HOSTS.index(host))
                assert words[words.index("--master-addr") + 1] == HOSTS[0]


@needs("torch")
def test_torchrun_through_the_megatron_script(export, tmp_path):
    hosts = ["127.0.0.2", "127.0.0.1"]
    export("megatron", "start.sh", sorted(hosts))
    export("hostfile", "hosts", hosts)
    (tmp_path / "pretrain_gpt.py").write_text(
        "import os\nos.write(1, f\"{os.environ['RANK']} {os.uname().nodename}\\n\".encode())"
    )
    starts = (shlex.quote(f"hostname {host}; HOSTFILE=hosts sh start.sh") for host in sorted(hosts))
    script = "".join(f"unshare --uts sh -c {start} & " for start in starts) + "wait"
    assert isolated(script, tmp_path) == [f"{rank} {hosts[rank // 2]}" for rank in range(4)]


@needs("deepspeed")
def test_deepspeed_reads_the_order(export, tmp_path):
    export("hostfile", "hosts")
    code = (
        "from deepspeed.launcher import runner\n"
        "nodes = runner.parse_inclusion_exclusion(runner.fetch_hostfile('hosts'), '', '')\n"
        "print('nodes', list(nodes.items()))"
    )
    lines = isolated(f"DS_ACCELERATOR=cpu python -c {shlex.quote(code)}", tmp_path)
    assert starting("nodes", lines) == f"nodes {[(host, [0, 1]) for host in HOSTS]}"


@needs("megatron")
@pytest.mark.filterwarnings("ignore")
def test_the_groups_of_the_traffic_tests_are_megatrons():
    from megatron.core.parallel_state import RankGenerator

    order = "tp-cp-ep-dp-pp"
    dense = RankGenerator(tp=4, ep=1, dp=6, pp=3, cp=2, order=order)
    sparse = RankGenerator(tp=2, ep=8, dp=3, pp=3, cp=1, order=order)
    ours = rank_groups(tensor=4, context=2, data=6, pipeline=3, expert=8, expert_tensor=2)
    assert {name: sorted(groups.tolist()) for name, groups in ours.items()} == {
        "pipeline": sorted(dense.get_ranks("pp")),
        "data": sorted(dense.get_ranks("dp-cp")),
        "context": sorted(dense.get_ranks("cp")),
        "experts": sorted(sparse.get_ranks("ep")),
        "expert_gradients": sorted(sparse.get_ranks("dp")),
    }
