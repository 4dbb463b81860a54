"""A current map that runs on another number of GPUs than the plan."""

import json

import numpy as np
import pytest
from click.testing import CliRunner
from repeats import repeated

import planner as pl
from planner.cli.main import main
from planner.models.expert_placement.reporting.question import question
from planner.models.expert_placement.variants.scenarios import expert_losses, gpu_losses

IN_ORDER = [list(range(12))]


def running_on(gpus, /, **migration):
    return {
        "problem": "expert_placement",
        "topology": {"gpus": gpus},
        "workload": {"loads": [[10] * 12]},
        "migration": {"placement": IN_ORDER} | migration,
    }


def ascend_map(folder, by_gpu):
    layers = [{"device_list": [{"device_expert": each} for each in layer]} for layer in by_gpu]
    (folder / "map.json").write_text(json.dumps({"layer_list": layers}))
    return "map.json"


def reading(instance):
    return dict(question(instance))["current map"].removeprefix("read as ").partition(" each")[0]


@repeated("seed", range(90), quick=3, in_ci=18)
def test_moves_are_recounted(tmp_path, seed):
    rng = np.random.default_rng(seed)
    before, after = rng.choice([2, 3, 4, 6], 2, replace=False).tolist()
    old = np.array([rng.permutation(12) for _ in range(2)])
    by_gpu = old.reshape(2, before, -1).tolist()

    data = running_on(before, placement=old.tolist())
    data["workload"] = {"loads": rng.integers(1, 99, (2, 12)).tolist()}
    data["limits"] = {"extra_slots": int(rng.integers(2))}
    overrides = {"topology.gpus": after}
    if seed % 3:
        data["topology"] = {"gpus": after}
        overrides = {}
        stated = {"gpus": before} if seed % 3 == 1 else {"placement": ascend_map(tmp_path, by_gpu)}
        data["migration"] |= stated
    result = pl.solve(pl.load(data, overrides=overrides, folder=tmp_path), "quick")

    moves = 0
    for held, row in zip(by_gpu, result.plan.experts, strict=True):
        for gpu, needed in enumerate(np.split(row, after)):
            moves += len(set(needed) - set(held[gpu] if gpu < before else []))
    assert result.metrics["moves"] == moves
    assert pl.verify(result).ok


def test_a_third_gpu_fetches_its_four_experts():
    result = pl.solve(running_on(2), overrides={"topology.gpus": 3})
    assert result.metrics["moves"] == 4


def test_a_map_keeps_its_gpus_until_it_is_replaced():
    grown = pl.replace(pl.load(running_on(2)), "topology.gpus", 3)
    assert reading(grown) == "2 GPUs with 6 slots"
    assert reading(pl.replace(grown, "topology.gpus", 4)) == "2 GPUs with 6 slots"
    assert pl.load(grown.data()) == grown
    assert pl.replace(grown, "topology.gpus", 2) == pl.load(running_on(2))
    assert reading(pl.replace(grown, "migration.placement", IN_ORDER)) == "3 GPUs with 4 slots"


def test_a_map_keeps_its_gpus_if_a_cluster_grows():
    data = running_on(2)
    del data["topology"]
    data["cluster"] = {"base": "dgx_h100", "nodes": 1}
    data["workload"] = {"loads": [[1] * 16]}
    data["migration"] = {"placement": [list(range(16))]}
    assert reading(pl.load(data, overrides={"cluster.nodes": 2})) == "8 GPUs with 2 slots"


def test_a_lost_expert_is_missing_from_the_resized_map():
    grown = pl.load(running_on(3, gpus=2))
    _, overrides = next(expert_losses(grown))
    expected = [[-1, 1, 2, 3, 4, 5], [6, 7, 8, 9, 10, 11], [-1] * 6]
    assert pl.load(grown, overrides=overrides).view.current.tolist() == [expected]


def test_the_field_may_not_contradict_the_file(tmp_path):
    data = running_on(3, placement=ascend_map(tmp_path, [[[0, 1, 2, 3, 4, 5]] * 2]), gpus=3)
    with pytest.raises(pl.InputError, match="a map of 2 GPUs"):
        pl.load(data, folder=tmp_path)


@pytest.mark.parametrize(
    ("stated", "options", "read_gpus"), [(True, {}, 2), (False, {"gpus": 3}, 3), (False, {}, 6)]
)
def test_an_importer_never_fixes_its_own_guess(tmp_path, stated, options, read_gpus):
    np.savez(tmp_path / "run.npz", loads=np.ones((1, 12)))
    (tmp_path / "map.json").write_text(json.dumps({"physical_to_logical_map": IN_ORDER}))
    if stated:
        ascend_map(tmp_path, np.reshape(IN_ORDER, (1, 2, 6)).tolist())

    arguments = [f"--option={name}={value}" for name, value in options.items()]
    arguments += [f"--option=placement={tmp_path / 'map.json'}", "-o", str(tmp_path / "run.yaml")]
    command = ["import", "expert-routing", str(tmp_path / "run.npz"), *arguments]
    assert CliRunner().invoke(main, command).exit_code == 0
    resized = pl.load(tmp_path / "run.yaml", overrides={"topology.gpus": 6})
    assert reading(resized).startswith(f"{read_gpus} GPUs")


@pytest.mark.parametrize(
    ("source", "written", "moves"), [("run.npz", 4, 0), ("run.npz", 3, 6), (None, 4, 4)]
)
def test_an_override_corrects_only_the_guess_in_an_imported_file(source, written, moves):
    """Importers guess 4 GPUs for 12 slots. If the map is resized, each new GPU fetches two."""
    result = pl.solve(running_on(written) | {"source": source}, overrides={"topology.gpus": 6})
    assert result.metrics["moves"] == moves
    assert pl.verify(result).ok


def after_a_failure(**migration):
    return running_on(5, **migration) | {
        "topology": {"gpus": 5, "failed_gpus": [2]},
        "limits": {"slots_per_gpu": 4},
    }


@pytest.mark.parametrize(("export", "stated"), [("vllm-ascend", {}), ("eplb", {"gpus": 4})])
def test_a_map_exported_after_a_failure_needs_no_moves(tmp_path, caplog, export, stated):
    data = after_a_failure(placement="map.json", **stated)
    first = pl.solve({key: data[key] for key in data.keys() - {"migration"}}, "quick")
    pl.export(first, export, tmp_path / "map.json")
    assert "set `migration.gpus: 4`" in caplog.text

    instance = pl.load(data, folder=tmp_path)
    assert reading(instance) == "4 working GPUs with 4 slots"
    assert pl.solve(instance, "quick").metrics["moves"] == 0


def test_a_map_from_before_a_failure_loses_only_the_failed_gpu(tmp_path):
    by_gpu = [[[0, 1, 2], [3, 4, 5], [6, 7, 8], [9, 10, 11], [0, 3, 6]]]
    instance = pl.load(after_a_failure(placement=ascend_map(tmp_path, by_gpu)), folder=tmp_path)
    assert instance.view.current.tolist() == np.delete(by_gpu, 2, axis=1).tolist()


def test_a_map_of_neither_all_nor_the_working_gpus_is_refused():
    with pytest.raises(pl.InputError, match="covers 3 of 5 GPUs"):
        pl.load(after_a_failure(gpus=3))


def test_a_gpu_that_an_override_adds_for_a_failed_one_is_empty():
    replaced = pl.load(running_on(2), overrides={"topology.gpus": 3, "topology.failed_gpus": [0]})
    assert replaced.view.current.tolist() == [[[6, 7, 8, 9, 10, 11], [-1] * 6]]


@pytest.mark.parametrize("data", [after_a_failure(gpus=4), running_on(4, gpus=3)])
def test_a_lost_gpu_leaves_the_experts_of_the_others_in_place(data):
    instance = pl.load(data)
    for lost, (_, overrides) in enumerate(gpu_losses(instance)):
        current = pl.load(instance, overrides=overrides).view.current
        assert current.tolist() == np.delete(instance.view.current, lost, axis=1).tolist()
    assert lost == 3
