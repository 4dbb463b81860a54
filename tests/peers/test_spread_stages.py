"""The exported script starts spread stages on their planned nodes. All nodes are this machine.

A group is written as the `NODE/GPU` of its members, in the order of their ranks.
"""

import json
import shlex
from pathlib import Path

from launch_plans import across_sites, job, pipeline, two_sites

import planner as pl

from .test_launchers import isolated
from .test_training_launch import TINY, needs

WORKERS = Path(__file__).parent / "workers"
NODES = {"east": ["e0", "e1"], "west": ["w0", "w1"]}

SPREAD = {
    "data": {"e0/0 e1/0", "e0/1 e1/1", "w0/0 w1/0", "w0/1 w1/1"},
    "pipeline": {"e0/0 e0/1 w0/0 w0/1", "e1/0 e1/1 w1/0 w1/1"},
}
CONSECUTIVE = {
    "data": {"e0/0 e0/1", "e1/0 e1/1", "w0/0 w0/1", "w1/0 w1/1"},
    "pipeline": {"e0/0 e1/0 w0/0 w1/0", "e0/1 e1/1 w0/1 w1/1"},
}


def two_pools(gpus_per_node=2, **training):
    instance = job(TINY, global_batch=8, sequence_parallel=False, **training)
    instance = two_sites(instance, nodes=2, gpus_per_node=gpus_per_node)
    instance["search"]["spread_stages"] = True
    for cluster in instance["clusters"]:
        cluster["hosts"] = NODES[cluster["name"]]
        cluster["nics"][1]["devices"] = ["lo"]  # The entry point hands it to gloo.
    return instance


def four_stages(*spread):
    return across_sites(pipeline([1] * 4, data=2, spread=spread))


def start(commands, folder):
    """Run each node's command under its host name, and return the reports in rank order."""
    # The exported source imports the framework before any worker runs.
    (folder / "sitecustomize.py").write_text(
        "import os\nif 'LOCAL_RANK' in os.environ:\n    import compatibility\n"
    )
    path = shlex.quote(f"{folder}:{WORKERS}")
    script = f"export PYTHONPATH={path} MASTER_ADDR=127.0.0.1; "
    for node, command in commands.items():
        on_node = shlex.quote(f"hostname {node}; {command}")
        script += f'unshare --uts sh -c {on_node} & started="$started $!"; '
    isolated(script + "for node in $started; do wait $node; done", folder)
    return [json.loads(path.read_text()) for path in sorted(folder.glob("rank*.report"))]


def run_megatron(instance, plan, folder, nodes=("e0", "e1", "w0", "w1")):
    """Run the same script on all nodes; each finds its node rank by its host name."""
    folder.mkdir(exist_ok=True)
    pl.export(pl.evaluate(instance, plan), "megatron", folder / "launch.sh")
    (folder / "pretrain_gpt.py").symlink_to(WORKERS / "megatron_places.py")
    return start(dict.fromkeys(nodes, "sh launch.sh"), folder)


def groups(reports, kinds=("data", "pipeline")):
    return {kind: {report[kind] for report in reports} for kind in kinds}


@needs("megatron-core", "0.21")
def test_megatron_trains_spread_stages_like_consecutive_ones(tmp_path):
    spread = run_megatron(two_pools(), four_stages("east", "west"), tmp_path / "spread")
    assert groups(spread) == SPREAD

    consecutive = run_megatron(two_pools(), four_stages(), tmp_path / "consecutive")
    assert groups(consecutive) == CONSECUTIVE
    assert [x["losses"] for x in spread] == [x["losses"] for x in consecutive]

    # The comparison means something only if the replicas differ and the weights change.
    first_replica, second_replica = (report["losses"] for report in spread[-2:])
    assert first_replica != second_replica
    assert first_replica[0] > first_replica[1] > first_replica[2]


@needs("megatron-core", "0.21")
def test_megatron_trains_interleaved_spread_stages_with_uneven_layers(tmp_path):
    """This is the shape of the template's plan: PP 4 and VPP 2, spread in both pools."""
    instance = two_pools()
    instance["model"]["layers"] = 12
    plan = across_sites(pipeline([2, 2, 4, 4], data=2, interleave=2, spread=["east", "west"]))
    reports = run_megatron(instance, plan, tmp_path)

    assert groups(reports) == SPREAD
    assert [report["chunks"] for report in reports] == [2] * 8
    first, second, third = reports[-1]["losses"]
    assert first > second > third


@needs("megatron-core", "0.21")
def test_tensor_groups_stay_inside_their_nodes(tmp_path):
    """Two stages are spread in the east; the third fills one node in the west."""
    plan = across_sites(pipeline([1, 2, 1], tensor=2, data=2, spread=["east"]))
    reports = run_megatron(two_pools(gpus_per_node=4), plan, tmp_path, ["e0", "e1", "w0"])
    assert groups(reports, ["tensor", "data", "pipeline"]) == {
        "tensor": {"e0/0 e0/1", "e1/0 e1/1", "e0/2 e0/3", "e1/2 e1/3", "w0/0 w0/1", "w0/2 w0/3"},
        "data": {"e0/0 e1/0", "e0/1 e1/1", "e0/2 e1/2", "e0/3 e1/3", "w0/0 w0/2", "w0/1 w0/3"},
        "pipeline": {"e0/0 e0/2 w0/0", "e0/1 e0/3 w0/1", "e1/0 e1/2 w0/2", "e1/1 e1/3 w0/3"},
    }


@needs("torchtitan", "0.5")
def test_torchtitans_mesh_has_the_planned_members(tmp_path):
    """The nodes are started as the recipe's first lines say, in the order of the host file."""
    result = pl.evaluate(two_pools(framework="torchtitan"), four_stages("east", "west"))
    pl.export(result, "torchtitan", tmp_path / "recipe.py")
    (host_file,) = pl.export(result, "hostfile", tmp_path / "hosts")
    nodes = [line.split()[0] for line in host_file.read_text().splitlines()]

    torchrun = "torchrun --nnodes 4 --nproc-per-node 2 --master-addr 127.0.0.1"
    program = "-m torchtitan_places --module recipe --config plan"
    commands = {node: f"{torchrun} --node-rank {at} {program}" for at, node in enumerate(nodes)}
    assert groups(start(commands, tmp_path)) == SPREAD
