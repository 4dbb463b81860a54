"""The plug-ins, loaded by vLLM's and SGLang's own loaders and called by their own EPLB code."""

import importlib.util
import itertools
import json
import os
import re
import tomllib
from pathlib import Path

import numpy as np
import pytest

ROOT = Path(__file__).parents[2]
WINDOWS = Path(os.environ.get("PLANNER_DATA") or ROOT / "data") / "expert_windows"
ON = {"PLANNER_REBALANCE": "1"}


def two_kinds_of_traffic(windows=4, steps=4, layers=3, experts=16):
    rng = np.random.default_rng(0)
    kinds = 100 * rng.lognormal(0, 0.7, (2, 1, layers, experts))
    return rng.poisson(kinds[np.arange(windows) % 2], (windows, steps, layers, experts))


def case(variables, *, serve=False, fail=False, windows=None, settings=None, **sizes):
    windows = two_kinds_of_traffic() if windows is None else windows
    given = {"variables": variables, "serve": serve, "fail": fail, "settings": settings or {}}
    return (
        given
        | {"windows": windows.tolist(), "slots": 20, "gpus": 4, "nodes": 2, "groups": 1}
        | sizes
    )


def moves(maps, gpus):
    """Return the experts that GPUs receive in each rebalance."""
    by_gpu = np.reshape(maps, (len(maps), -1, len(maps[0][0]) // gpus))
    return [
        sum(len(np.setdiff1d(new, old)) for old, new in zip(before, after, strict=True))
        for before, after in itertools.pairwise(by_gpu)
    ]


def even_balance(loads, placement, gpus):
    """Return the sum of the layers' peak loads over the sum of their mean loads."""
    peaks = 0
    for row, experts in zip(loads, placement, strict=True):
        shares = [row[expert] / experts.count(expert) for expert in experts]
        peaks += np.reshape(shares, (gpus, -1)).sum(axis=1).max()
    return peaks * gpus / loads.sum()


def predicted(windows, maps, gpus):
    pairs = zip(windows[1:].sum(axis=1), maps[1:], strict=True)
    return [even_balance(loads, placement, gpus) for loads, placement in pairs]


def logged_moves(log):
    return [int(count) for count in re.findall(r"topoplan: max/mean .* (\d+) moves", log)]


@pytest.fixture
def run_in(tmp_path, monkeypatch, run_worker):
    """Return a function that gives each named case's results by rank, and the engine's log."""
    # An environment may have been installed before the entry points last changed.
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    metadata = tmp_path / f"topoplan-{project['version']}.dist-info"
    metadata.mkdir()
    (metadata / "METADATA").write_text(f"Name: topoplan\nVersion: {project['version']}\n")
    sections = [f"[{x}]\ntopoplan = {y['topoplan']}\n" for x, y in project["entry-points"].items()]
    (metadata / "entry_points.txt").write_text("".join(sections))
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join([str(tmp_path), str(ROOT)]))
    monkeypatch.setenv("VLLM_PLUGINS", "topoplan")  # Those of vLLM-Ascend need an NPU.
    monkeypatch.delenv("PLANNER_REBALANCE", raising=False)

    def run(engine, cases=(), **named):
        cases = dict(cases, **named)
        if importlib.util.find_spec(engine) is None:
            pytest.skip(f"{engine} is not installed")
        path = tmp_path / "cases.json"
        path.write_text(json.dumps(list(cases.values())))
        log = run_worker(f"{engine}_plugin.py", path)
        return dict(zip(cases, json.loads(path.read_text()), strict=True)), log

    return run


def assert_served(ranks, gpus):
    """The workers have compared each rank's weights with its map."""
    assert all(rank["maps"] == ranks[0]["maps"] for rank in ranks)
    assert sum(rank["fetched"] for rank in ranks) == sum(moves(ranks[0]["maps"], gpus)) > 0


def assert_common_cases(found, log):
    (off,), (on,), (limited,), (failed,) = (found[name] for name in COMMON)
    assert not off["imported"]
    assert on["balances"] == pytest.approx(predicted(two_kinds_of_traffic(), on["maps"], 4))
    # By then both kinds of traffic have been seen.
    assert on["balances"][-1] < off["balances"][-1]
    assert sum(moves(on["maps"], 4)) < sum(moves(off["maps"], 4))
    assert 0 < max(moves(limited["maps"], 4)) <= 5
    assert logged_moves(log)[:6] == moves(on["maps"], 4) + moves(limited["maps"], 4)
    assert log.count("PLANNER_SPREAD_GROUPS='yes' is ignored") == 1
    assert moves(failed["maps"], 4) == [0, 0, 0]
    assert log.count("KeyError: 'injected'") == 3


def is_on_nodes(placement):
    """Return whether each of four groups of four experts is on one of two nodes."""
    halves = np.reshape(placement, (len(placement), 2, -1)) // 4
    return all(set(first).isdisjoint(second) for first, second in halves)


IN_WORKER = {"use_async": False}
COMMON = {
    "off": {"variables": {}},
    "on": {"variables": ON},
    "limited": {"variables": ON | {"PLANNER_MAX_MOVES": "5", "PLANNER_SPREAD_GROUPS": "yes"}},
    "failed": {"variables": ON, "fail": True},
}
SPREAD = ON | {"PLANNER_SPREAD_GROUPS": "1"}


def test_sglang(run_in, tmp_path):
    with_dense_layer = two_kinds_of_traffic()
    with_dense_layer[:, :, 0] = 0
    counts = tmp_path / "counts.json"
    counts.write_text(json.dumps({"logical_count": with_dense_layer[0].tolist()}))
    found, log = run_in(
        "sglang",
        {name: case(**given) for name, given in COMMON.items()},
        served=case(ON, serve=True, windows=with_dense_layer),
        grouped=case(ON, groups=4),
        spread=case(SPREAD, groups=4),
        one_node=case(ON, groups=4, nodes=1),
        elastic=case(ON, settings={"eplb_algorithm": "elasticity_aware"}),
        from_counts=case(ON, settings={"init_expert_location": str(counts)}),
    )
    assert_common_cases(found, log)
    assert_served(found["served"], 4)
    assert found["served"][0]["maps"][-1][0] == found["served"][0]["maps"][0][0]
    assert is_on_nodes(found["grouped"][0]["maps"][-1])
    assert found["spread"][0]["maps"] == found["one_node"][0]["maps"]
    assert found["elastic"][0]["maps"] == found["off"][0]["maps"]
    assert found["from_counts"][0]["maps"][0] != found["on"][0]["maps"][0]
    assert log.count("Traceback") == 3


def test_vllm(run_in):
    found, log = run_in(
        "vllm",
        {name: case(**given, settings=IN_WORKER) for name, given in COMMON.items()},
        served=case(ON, serve=True, settings=IN_WORKER),
        grouped=case(ON, groups=4, settings=IN_WORKER),
        spread=case(SPREAD, groups=4, settings=IN_WORKER),
        one_node=case(ON, groups=4, nodes=1, settings=IN_WORKER),
        grown=case(ON, settings=IN_WORKER | {"scale_to": 6}),
        shrunk=case(ON, gpus=6, slots=30, settings=IN_WORKER | {"scale_to": 4}),
    )
    assert_common_cases(found, log)
    assert_served(found["served"], 4)
    assert found["served"][0]["maps"][:4] == found["on"][0]["maps"]
    assert is_on_nodes(found["grouped"][0]["maps"][-1])
    assert found["spread"][0]["maps"] == found["one_node"][0]["maps"]
    for name, slots in {"grown": 30, "shrunk": 20}.items():
        for layer in found[name][0]["maps"][1]:
            assert (len(layer), set(layer)) == (slots, set(range(16)))


def test_vllm_plans_in_its_subprocess(run_in):
    found, log = run_in(
        "vllm",
        served=case(ON, serve=True, gpus=2),
        tolerant=case(ON, settings=IN_WORKER | {"enable_fault_tolerance": True}),
    )
    assert_served(found["served"], 2)
    # One rank's subprocess logs, on stderr. It keeps the history, unless ranks can miss a call.
    assert logged_moves(log)[3:] == moves(found["served"][0]["maps"], 2)
    assert re.findall(r"on (\d+) window", log) == list("1111234")


def replayed(run_in, engine, dispatch):
    """Yield the figures of DeepSeek's recordings, with and without its expert groups."""
    if not WINDOWS.is_dir():
        pytest.skip("set PLANNER_DATA to the public data")
    with np.load(WINDOWS / "deepseek_windows.npz") as recordings:
        windows = np.stack(list(recordings.values()))[:, None].round().astype(int)
    given = {"windows": windows, "slots": 288, "gpus": 32, "nodes": 4}
    given["settings"] = {"ep_dispatch_algorithm": dispatch}
    for groups in (8, 1):
        found, _ = run_in(
            engine, ours=case(ON, groups=groups, **given), eplb=case({}, groups=groups, **given)
        )
        (ours,), (eplb,) = found.values()
        yield {
            "dispatch": dispatch,
            "groups": groups,
            "predicted": np.mean(predicted(windows, ours["maps"], 32)),
            "measured": np.mean(ours["balances"]),
            "eplb": np.mean(eplb["balances"]),
            "moves": np.mean(moves(ours["maps"], 32)),
            "eplb_moves": np.mean(moves(eplb["maps"], 32)),
        }


def test_replay_in_vllm(run_in, record_figures):
    for figures in replayed(run_in, "vllm", "even"):
        record_figures(**figures)
        assert figures["measured"] == pytest.approx(figures["predicted"])
        assert figures["measured"] < figures["eplb"]


@pytest.mark.parametrize("dispatch", ["dynamic", "static"])
def test_replay_in_sglang(run_in, record_figures, dispatch):
    for figures in replayed(run_in, "sglang", dispatch):
        record_figures(**figures)
        # `static` gives each rank one replica, which splits the tokens only nearly evenly.
        error = 0.02 if dispatch == "static" else 1e-9
        assert figures["measured"] == pytest.approx(figures["predicted"], rel=error)
        assert figures["measured"] < figures["eplb"]
