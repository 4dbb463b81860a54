"""Real launchers give ranks in the order of our host files. All nodes are this machine."""

import importlib.util
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from launch_plans import job, pipeline
from rank_groups import rank_groups
from stand_ins import A100, H100, program, two_pools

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
        instance = job("llama-3-8b", nodes=len(hosts or HOSTS))
        instance["clusters"][0] |= {"gpus_per_node": 2, "hosts": hosts}
        result = pl.evaluate(instance, pipeline([32], 2, data=len(hosts or HOSTS)))
        caplog.clear()
        pl.export(result, format, tmp_path / name, options=options)
        return caplog.text.replace("\\\n", "").splitlines()

    return write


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


@pytest.fixture(scope="module")
def slurm(tmp_path_factory):
    """Start n1 and n2 with two H100 each, and n3 to n6 with two A100 each; n7 has four H100."""
    if not shutil.which("slurmd"):
        pytest.skip("needs slurmd")
    folder = tmp_path_factory.mktemp("slurm")
    node = "NodeHostname=localhost NodeAddr=127.0.0.1 CPUs=2"
    settings = (
        f"SlurmdSpoolDir={folder}/%n\nSlurmdPidFile={folder}/%n.pid\nMpiDefault=none\n"
        "ProctrackType=proctrack/pgid\nTaskPlugin=task/none\nSlurmdParameters=config_overrides\n"
        # Only the backfill scheduler starts heterogeneous jobs.
        "GresTypes=gpu\nSchedulerParameters=bf_interval=1,batch_sched_delay=0\n"
        f"NodeName=n[1-2] Port=[7001-7002] Features=h100 Gres=gpu:2 {node}\n"
        f"NodeName=n[3-6] Port=[7003-7006] Features=a100 Gres=gpu:2 {node}\n"
        f"NodeName=n7 Port=7007 Gres=gpu:4 {node}\n"
        "PartitionName=all Default=YES Nodes=ALL\n"
        "PartitionName=hopper Nodes=n[1-2]\nPartitionName=ampere Nodes=n[3-6]\n"
    )
    devices = (("n[1-6]", "gpu[0-1]"), ("n7", "gpu[0-3]"))
    gres = "".join(f"NodeName={nodes} Name=gpu File={folder}/{files}\n" for nodes, files in devices)
    (folder / "gres.conf").write_text(gres)
    for gpu in range(4):
        (folder / f"gpu{gpu}").symlink_to(os.devnull)
    with slurm_cluster(folder, settings) as cluster:
        for number in range(1, 8):
            (folder / f"n{number}").mkdir()
            cluster.start("slurmd", "-D", "-N", f"n{number}")
        cluster.wait_for("7 idle", "sinfo", "--partition=all", "--noheader", "--format=%D %t")
        yield cluster


@pytest.mark.slow
def test_srun(slurm, export, tmp_path):
    report = program(tmp_path / "report", 'echo "$SLURM_PROCID $SLURMD_NODENAME"')
    program(tmp_path / "torchrun", 'echo "$SLURMD_NODENAME $*"')
    variables = {"PATH": f"{tmp_path}{os.pathsep}{os.environ['PATH']}"}
    # The script is made for another order, as before `rank_placement` is solved.
    export("megatron", "launch.sh", sorted(HOSTS))

    def allocated(*lines):
        script = "\n".join([f"cd {tmp_path}", *lines])
        command = ["salloc", "--nodelist=n[1-4]", "--nodes=4", "--exclusive", "sh", "-ec", script]
        return sorted(slurm.run(*command, env=variables).splitlines())

    notes = export("slurm-hostfile", "tasks")
    srun = starting("srun", notes).replace("PROGRAM", report)
    assert allocated(starting("export", notes), srun) == RANKS

    notes = export("slurm-hostfile", "nodes", tasks_per_node=1)
    first = notes.index(starting("srun", notes))
    for command in (notes[first : first + 2], notes[-1:]):
        assert node_order(allocated(starting("export", notes), *command)) == HOSTS

    # Without a host file: the hosts of the plan, or else Slurm's order.
    for hosts, order in ((HOSTS, HOSTS), ([], sorted(HOSTS))):
        export("megatron", "launch.sh", hosts)
        assert node_order(allocated("srun sh launch.sh")) == order


def node_order(lines):
    """Return the hosts by node rank, from lines of a host and its arguments for torchrun."""
    started = [line.split() for line in lines if "--node-rank" in line]
    hosts = {int(words[words.index("--node-rank") + 1]): words[0] for words in started}
    assert {words[words.index("--master-addr") + 1] for words in started} == {hosts[0]}
    assert {words[words.index("--nnodes") + 1] for words in started} == {str(len(started))}
    return [hosts[rank] for rank in range(len(started))]


@pytest.fixture
def submit(slurm, tmp_path):
    """Return a function that exports and runs a batch job, and returns the lines of its output."""
    cards = f'case $SLURMD_NODENAME in n[127]) card="{H100}" ;; *) card="{A100}" ;; esac'
    program(
        tmp_path / "nvidia-smi",
        f'{cards}; echo "$CUDA_VISIBLE_DEVICES" | tr , "\\n" | sed "s/.*/$card/"',
    )
    program(tmp_path / "torchrun", 'echo "$SLURMD_NODENAME $* GPUs $CUDA_VISIBLE_DEVICES"')

    def run(result, *, succeeds=True, before="", **options):
        (script,) = pl.export(result, "sbatch", tmp_path / "job.sbatch", options=options)
        # What an earlier job left in the environment must not count.
        variables = {"PATH": f"{tmp_path}{os.pathsep}{os.environ['PATH']}", "MASTER_ADDR": "old"}
        output = tmp_path / "output"
        command = f"sbatch --wait --account=lab --time=5 --output={output} {script} --data 'a b'"
        command = f"{before} {command}"
        answer = slurm.run("sh", "-c", f"{command} 2>&1; echo $?", env=variables).splitlines()
        lines = output.read_text().splitlines() if output.exists() else answer
        assert (answer[-1] == "0") == succeeds, lines
        return lines

    return run


@pytest.mark.slow
@pytest.mark.parametrize(
    ("plan", "options", "order"),
    [
        ({"hosts": (["n6", "n4"], ["n2", "n1"])}, {}, "n6 n4 n2 n1"),
        ({"stages": ("new", "old")}, {"hosts": "old=n[5-6] new=n[1-2]"}, "n1 n2 n5 n6"),
        ({}, {"partition": "old=ampere new=hopper"}, "n3 n4 n1 n2"),
        ({}, {"constraint": "old=a100", "hosts": "new=n2,n1"}, "n3 n4 n2 n1"),
        (
            {"stages": ("old", "new", "old")},
            {"constraint": "old=a100 new=h100"},
            "n3 n4 n1 n2 n5 n6",
        ),
        ({"gpus": ("A100-80G", "A100-80G")}, {"hosts": "old=n[5-6] new=n[3-4]"}, "n5 n6 n3 n4"),
    ],
)
def test_sbatch(slurm, submit, plan, options, order):
    lines = submit(two_pools(**plan), **options)
    assert node_order(lines) == order.split()
    assert all(line.endswith("--data a b GPUs 0,1") for line in lines if "--nnodes" in line)
    # Account and time of the command line reach every component.
    jobs = slurm.run("squeue", "--states=all", "--noheader", "--format=%j %a %l").splitlines()
    assert {job for job in jobs if "sbatch" in job} == {"job.sbatch lab 5:00"}


@pytest.mark.slow
@pytest.mark.parametrize("stages", [("old", "new"), ("new", "old")])
def test_sbatch_with_nodes_of_two_sizes(submit, stages):
    lines = submit(two_pools(stages, sizes=(2, 4)), hosts="old=n[3-4] new=n7")
    assert node_order(lines) == (["n3", "n4", "n7"] if stages[0] == "old" else ["n7", "n3", "n4"])
    assert starting("n7", lines).endswith("GPUs 0,1,2,3")


@pytest.mark.slow
@pytest.mark.parametrize("variable", ["HOSTFILE", "SLURM_HOSTFILE"])
def test_sbatch_with_a_host_file(submit, tmp_path, variable):
    (file := tmp_path / "hosts").write_text("n4\nn3\n")
    instance = job("llama-3.2-1b", nodes=2, global_batch=4)
    instance["clusters"][0] |= {"gpus_per_node": 2, "gpu": "A100-80G", "hosts": ["n3", "n4"]}
    lines = submit(pl.evaluate(instance, pipeline([16], data=4)), before=f"{variable}={file}")
    assert node_order(lines) == ["n4", "n3"]


@pytest.mark.slow
def test_sbatch_with_one_pool(submit):
    """The second node is partly used."""
    instance = job("llama-3.2-1b", nodes=2, global_batch=3)
    instance["clusters"][0] |= {"gpus_per_node": 2, "gpu": "A100-80G"}
    lines = submit(pl.evaluate(instance, pipeline([16], data=3)), partition="ampere")
    assert node_order(lines) == ["n3", "n4"]
    assert "--nproc-per-node 1 " in starting("n4", lines)


@pytest.mark.slow
def test_a_wrong_gpu_stops_the_batch_job(slurm, submit, tmp_path):
    # The right nodes wait for the others, as torchrun does.
    program(tmp_path / "torchrun", "exec sleep 600")
    lines = submit(two_pools(), succeeds=False, partition="ampere")
    message = f"planned for 2 x H100 in pool new, but n[56] has 2 GPUs .{A100}"
    assert re.search(message, "".join(lines))
    slurm.wait_for("7 idle", "sinfo", "--partition=all", "--noheader", "--format=%D %t")


@pytest.mark.slow
def test_slurm_refuses_a_pool_that_nothing_selects(submit):
    assert "FILL_IN_FOR_new" in "".join(submit(two_pools(), succeeds=False, partition="old=ampere"))


@needs("torch")
def test_torchrun_through_the_megatron_script(export, tmp_path):
    hosts = ["127.0.0.2", "127.0.0.1"]
    export("megatron", "launch.sh", sorted(hosts))
    export("hostfile", "hosts", hosts)
    (tmp_path / "pretrain_gpt.py").write_text(
        "import os\nos.write(1, f\"{os.environ['RANK']} {os.uname().nodename}\\n\".encode())"
    )
    starts = (
        shlex.quote(f"hostname {host}; HOSTFILE=hosts sh launch.sh") for host in sorted(hosts)
    )
    script = "".join(f"unshare --uts sh -c {start} & " for start in starts) + "wait"
    assert isolated(script, tmp_path) == [f"{rank} {hosts[rank // 2]}" for rank in range(4)]


@needs("torch")
def test_renumbered_ranks_form_a_process_group(tmp_path):
    """Each node holds one whole pipeline, so its GPUs have the ranks 0 and 2, or 1 and 3."""
    hosts = {"old": "127.0.0.1", "new": "127.0.0.2"}
    instance = job({"architecture": "llama-3.2-1b", "sequence": 512})
    node = instance["clusters"][0] | {"nodes": 1, "gpus_per_node": 2}
    instance["clusters"] = [node | {"name": name, "hosts": [x]} for name, x in hosts.items()]
    plan = pipeline([8, 8], data=2)
    for stage in plan["stages"]:
        stage["hosts"] = [{"cluster": name, "replicas": 1} for name in hosts]
    pl.export(pl.evaluate(instance, plan), "megatron", tmp_path / "launch.sh")
    (tmp_path / "pretrain_gpt.py").write_text(
        "import os, torch.distributed as dist\n"
        "dist.init_process_group('gloo', rank=int(os.environ['RANK']), world_size=4)\n"
        "places = [None] * 4\n"
        "dist.all_gather_object(places, os.uname().nodename + '/' + os.environ['LOCAL_RANK'])\n"
        "open('places' + os.environ['RANK'], 'w').write(' '.join(places))\n"
        "dist.destroy_process_group()"
    )
    starts = (shlex.quote(f"hostname {host}; sh launch.sh") for host in hosts.values())
    isolated("".join(f"unshare --uts sh -c {start} & " for start in starts) + "wait", tmp_path)
    assert (tmp_path / "places3").read_text() == "127.0.0.1/0 127.0.0.2/0 127.0.0.1/1 127.0.0.2/1"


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
