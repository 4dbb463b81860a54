"""Serving engines load exported expert maps and have the balance that the export computes."""

import importlib.util
import json
import re
import runpy
import shlex
import sys
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import numpy as np
import pytest

import planner as pl
from planner.formats.expert_placement import engine_balance
from planner.models.expert_placement.evaluation.balance_metrics import balance_with

torch = pytest.importorskip("torch")

TOLERANCE = 5e-5


def peer_file(package, name):
    """Return a source file of a peer without importing the peer; skip the test if it is missing."""
    spec = importlib.util.find_spec(package)
    if spec is None or not (path := Path(spec.origin).parent / name).exists():
        pytest.skip(f"{package} with {name} is not installed")
    return str(path)


def log_normal(layers, experts):
    return np.rint(1000 * np.random.default_rng(0).lognormal(0, 1, (layers, experts)))


@pytest.fixture
def exported(tmp_path_factory, caplog):
    """Return a function that plans and exports, with its flags and the predicted balances."""

    def export(format, loads, topology, split, *, method="balance", options=None):
        instance = {
            "problem": "expert_placement",
            "schema_version": 1,
            "name": "peer",
            "model": {"dense_layers": [0]},
            "topology": topology,
            "workload": {"loads": loads.tolist()},
            "limits": {"redundant_experts": topology["gpus"]},
            "split": split,
        }
        result = pl.solve(instance, method)
        path = tmp_path_factory.mktemp("map") / ("a map.npz" if format == "vllm" else "map.json")
        caplog.clear()
        with mock.patch.object(engine_balance, "balance_with", wraps=balance_with) as spy:
            pl.export(result, format, path, options=options)
        return SimpleNamespace(
            path=str(path),
            flags=shlex.split("".join(re.findall("This plan is for (.*)", caplog.text))),
            backend="".join(re.findall("`(--moe-backend .*?)`", caplog.text)).split(),
            stated=[balance_with(*call.args) for call in spy.call_args_list],
            planned=result.metrics["peak_to_average"],
        )

    return export


@pytest.fixture
def in_sglang(tmp_path, run_worker):
    """Return a function that gives SGLang's balance for each (file, flags, expert groups)."""
    peer_file("sglang", "srt/eplb/expert_location.py")

    def run(loads, *launches):
        rows = np.pad(loads, ((1, 0), (0, 0))).tolist()
        counts = tmp_path / "counts.json"
        counts.write_text(json.dumps({"logical_count": rows}))
        cases = [
            {
                "flags": [*flags, "--init-expert-location", file or str(counts)],
                "loads": rows,
                "groups": groups,
            }
            for file, flags, groups in launches
        ]
        path = tmp_path / "cases.json"
        path.write_text(json.dumps(cases))
        run_worker("sglang_experts.py", path)
        return json.loads(path.read_text())

    return run


def test_sglang_at_deepseek_size_is_as_planned_and_beats_its_eplb(exported, in_sglang):
    loads = log_normal(58, 256)
    plan = exported("sglang", loads, {"gpus": 32, "nodes": 4}, "nearest")
    # Without a map, SGLang gets the counts and runs its own EPLB.
    ours, flat, hierarchical = in_sglang(
        loads, (plan.path, plan.flags, 8), (None, plan.flags, None), (None, plan.flags, 8)
    )
    assert ours == pytest.approx(plan.planned, rel=1e-12)
    assert ours == pytest.approx(plan.stated[0], abs=TOLERANCE)
    assert ours <= min(flat, hierarchical)


def test_sglang_has_the_stated_balance_whatever_was_planned(exported, in_sglang):
    loads = log_normal(4, 48) ** 2
    launches = []
    stated = []
    for nodes, split, method in [(4, "even", "quick"), (1, "even", "eplb"), (2, "by_rank", "eplb")]:
        plan = exported("sglang", loads, {"gpus": 16, "nodes": nodes}, split, method=method)
        launches.append((plan.path, [*plan.flags, "--moe-a2a-backend", "deepep"], None))
        launches.append((plan.path, plan.flags, None))
        stated += plan.stated
    # The LP itself needs a GPU, so this launch only shows that its flags are accepted.
    lp = exported("sglang", loads, {"gpus": 16, "nodes": 2}, "uneven", method="quick")
    *found, _ = in_sglang(loads, *launches, (lp.path, lp.flags, None))
    assert found == pytest.approx(stated, abs=TOLERANCE)


def test_vllm_loads_the_placement(exported, run_worker, tmp_path):
    peer_file("vllm", "distributed/eplb/initial_placement.py")
    loads = log_normal(3, 32)
    plan = exported("vllm", loads, {"gpus": 8}, "even", method="quick")
    line = shlex.join(["MODEL", *plan.flags, *plan.backend])
    lines = [line, line.replace("--data-parallel-size 8", "--data-parallel-size 4")]
    path = tmp_path / "flags.json"
    path.write_text(json.dumps({"lines": lines, "requests": {"experts": 32, "layers": [1, 2, 3]}}))
    run_worker("server_flags.py", "vllm", path)
    loaded, refused = json.loads(path.read_text())
    assert "made for EP size 8" in refused["error"]
    assert (loaded["redundant"], loaded["rebalance"]) == (8, False)
    shares = [
        (load / np.bincount(row))[row] for load, row in zip(loads, loaded["rows"], strict=True)
    ]
    received = np.reshape(shares, (3, 8, -1)).sum(axis=2)
    found = (received.max(axis=1) / received.mean(axis=1)).mean()
    assert found == pytest.approx(plan.planned, rel=1e-12)
    assert [found] == pytest.approx(plan.stated, abs=TOLERANCE)


@pytest.fixture
def ascend(monkeypatch):
    """Return a function that runs one file of vLLM-Ascend, with stand-ins for vLLM and the NPU."""
    unused = ("logger", "distributed.eplb", "model_executor.layers.fused_moe.expert_map_manager")
    for name in unused:
        monkeypatch.setitem(sys.modules, f"vllm.{name}", mock.MagicMock())
    monkeypatch.setattr(torch.Tensor, "npu", lambda tensor: tensor, raising=False)
    return lambda name: SimpleNamespace(**runpy.run_path(peer_file("vllm_ascend", name)))


@pytest.mark.parametrize("split", ["by_rank", "even", "uneven"])
@pytest.mark.parametrize("degree", [1, 4, 16])
def test_vllm_ascend_has_the_stated_balance(exported, ascend, split, degree):
    loader = ascend("eplb/core/eplb_utils.py")
    loads = log_normal(3, 32)
    topology = {"gpus": 16, "nodes": 2, "tensor_parallel": degree}
    plan = exported("vllm-ascend", loads, topology, split, method="quick")
    config = SimpleNamespace(expert_map_path=plan.path, dynamic_eplb=False)
    received = np.zeros((3, 16))
    for layer, rank in np.ndindex(received.shape):
        moe = SimpleNamespace(num_experts=32, ep_size=16, ep_rank=rank)
        _, _, slot, _ = loader.init_eplb_config(config, layer, moe, tp_size=degree)
        np.add.at(received[layer], slot.numpy() // 3, loads[layer])
    found = (received.max(axis=1) / received.mean(axis=1)).mean()
    assert [found] == pytest.approx(plan.stated, abs=TOLERANCE)
    assert (found == pytest.approx(plan.planned)) == (split == "by_rank")


def test_vllm_ascend_accepts_the_snapshot_and_splits_evenly(exported, ascend):
    loader = ascend("distributed/eplb/placement.py")
    router = ascend("distributed/eplb/tensor_ops.py")
    loads = log_normal(1, 32)
    plan = exported("vllm-ascend", loads, {"gpus": 16}, "by_rank", options={"snapshot": True})
    snapshot = json.loads(Path(plan.path).read_text())
    loader.validate_placement_snapshot(snapshot)
    holds = torch.tensor(snapshot["target"]["physical_to_logical_map"]) == torch.arange(32)[:, None]
    slots = (~holds).int().argsort(dim=1, stable=True)
    received = np.zeros(16)
    for rank in range(16):
        table = router.build_expert_replica_routing_table(slots, holds.sum(dim=1), rank)
        for slot in table.numpy()[:840]:  # A batch that every replica count up to 8 divides.
            np.add.at(received, slot // 3, loads[0])
    assert [received.max() / received.mean()] == pytest.approx(plan.stated, abs=TOLERANCE)
