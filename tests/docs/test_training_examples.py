"""Sequences of commands that the training guides describe but do not show in full."""

import shlex
from pathlib import Path

import pytest
import yaml
from pages import BLOCK, ROOT, run

pytestmark = pytest.mark.exhaustive

SPINES = """
study: 1
name: How many spines does this job need?
instance: job.yaml
axes:
  cluster.fabrics.eth.spines: [1, 2, 4, 16]
choose: {minimise: cluster.fabrics.eth.spines, near_best: {tokens_per_second: 3 %}}
"""


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def planner(command):
    """Run a command that must succeed, and return its output."""
    return run(shlex.split(command), 0)


def test_ordered_nodes_need_half_the_spines_and_get_routes_and_a_launch_script():
    guide = (ROOT / "docs/guides/training_on_fabrics.md").read_text(encoding="utf-8")
    [text] = (x["body"] for x in BLOCK.finditer(guide) if x["body"].startswith("# job.yaml"))
    Path("job.yaml").write_text(text, encoding="utf-8")
    Path("spines.yaml").write_text(SPINES, encoding="utf-8")
    assert "Use 4 spines" in planner("study run spines.yaml")

    planner("solve job.yaml -o unordered.json")
    planner("export rank-placement unordered.json -o order.yaml")
    assert planner("solve order.yaml -o order.json").startswith(
        "Use the 64 nodes in this order: 403 ms of modelled communication per step, 24 %"
    )
    planner("export slurm-hostfile order.json --option tasks_per_node=1 -o nodes.txt")

    job = yaml.safe_load(text)
    job["cluster"]["hosts"] = Path("nodes.txt").read_text(encoding="utf-8").split()
    Path("job.yaml").write_text(yaml.safe_dump(job), encoding="utf-8")
    assert "Use 2 spines" in planner("study run spines.yaml")

    planner("study export spines.yaml --case 1 -o layout.json")
    planner("export flow-splitting layout.json -o traffic.yaml")
    routes = "traffic.yaml --set workload.routes=per_target_or_ecmp"
    assert planner(f"compare {routes}").startswith("4 methods reach the best transfer time, 426 ms")
    planner(f"solve {routes} -o routes.json")
    planner("export frr-policy routes.json -o routes.txt --option example=true")
    planner("export nccl-env routes.json -o nccl.sh")
    planner("export megatron layout.json -o launch.sh")


def test_an_infiniband_fabric_is_imported_with_its_tables():
    planner("examples fabrics/site")
    planner(
        "import site.ibnetdiscover --option tables=site.lfts.xz --option gpu=H100-80G"
        " --option gpus_per_node=8 -o ib.yaml"
    )


def test_a_layout_on_frontier_becomes_a_batch_job():
    answer = planner(
        "train gpt-neox-20b --cluster frontier:48 --batch 1536 --sequence 2048 -o plan.json"
    )
    assert answer.startswith("Train on all 384 GPUs with TP 2, PP 3, VPP 5 and DP 64 (ZeRO-1).")
    planner("export sbatch plan.json -o job.sbatch --option partition=batch")


def test_short_samples_are_planned_without_packing():
    answer = planner(
        "train qwen3-8b --gpus A100-80G:1 --batch 16 --sequence 4096 --lora 16"
        " --mean-sequence 300 --samples 50k --epochs 3"
    )
    assert answer.startswith("Train on 1 GPU with batch 2 per device, gradient accumulation 8")
