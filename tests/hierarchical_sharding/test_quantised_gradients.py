"""4-bit gradients are chosen and exported only where DeepSpeed can send them."""

import json

import pytest
from suggestions import settings_in

import planner as pl
from planner.api.advice import advice_of
from planner.models.hierarchical_sharding.frameworks.precision import qgz_obstacle

OPTIONAL = {"precision": {"forward": [16, 8], "backward": [16, 8], "gradients": [16, 4]}}
REQUIRED = {"precision": {"forward": 8, "backward": 8, "gradients": 4}}


def job(nodes):
    """The vocabulary of 32,000 divides among the GPUs of 2 nodes, but not of 3."""
    nics = [{"fabric": "eth", "profile": "TCP-25"}]
    return {
        "problem": "hierarchical_sharding",
        "cluster": {"pools": [{"name": "a", "gpu": "A100-40G", "nodes": nodes, "nics": nics}]},
        "model": "llama-2-13b",
        "job": {"sequence": 1024, "global_batch": 8 * nodes, "framework": "deepspeed"},
    }


def on_six_devices(model):
    levels = [{"name": "gpu", "fanout": 6, "unit_bandwidth": "1 GB/s"}]
    topology = {"kind": "hierarchy", "levels": levels}
    return {"problem": "hierarchical_sharding", "topology": topology, "model": model} | REQUIRED


@pytest.mark.parametrize(
    ("shape", "divides"),
    [
        ([12, 8], True),
        ([8, 12], True),
        ([3, 4], True),  # There is at least one group per device.
        ([16, 12], False),
        ([18, 5], False),  # Each device would get 7.5 bytes.
        ([2, 8, 12], False),  # Only the first two sides make groups.
    ],
)
def test_which_matrices_divide(shape, divides):
    model = {"parameters": 1e9, "unit_parameters": 0, "matrix_shapes": [[24, 24], shape]}
    assert (qgz_obstacle(pl.load(on_six_devices(model)).view) is None) == divides


def test_an_architecture_is_checked_and_an_unknown_model_gets_the_rule(tmp_path, caplog):
    named = pl.solve(on_six_devices({"architecture": "llama-2-7b"}), "zero3")
    with pytest.raises(pl.CapabilityError, match="32,000 x 4,096 matrix among 6 devices"):
        pl.export(named, "deepspeed", tmp_path / "ds.json")

    unknown = pl.solve(on_six_devices({"parameters": 1e9, "unit_parameters": 0}), "zero3")
    pl.export(unknown, "deepspeed", tmp_path / "ds.json")
    assert "6 must divide the longer side" in caplog.text
    assert "`nvcc`" in caplog.text


@pytest.mark.exhaustive
@pytest.mark.parametrize(("nodes", "quantises"), [(1, False), (2, True), (3, False)])
def test_the_search_quantises_only_what_deepspeed_can(nodes, quantises, tmp_path, caplog):
    result = pl.solve(job(nodes) | OPTIONAL)
    (path,) = pl.export(result, "deepspeed", tmp_path / "ds.json")
    zero = json.loads(path.read_text())["zero_optimization"]
    assert zero["zero_quantized_weights"]
    assert ("zero_quantized_gradients" in zero) == quantises
    assert any(each.field == "precision.gradients" for each in result.warnings) != quantises
    assert "longer side" not in caplog.text
    assert pl.verify(result)


@pytest.mark.exhaustive
@pytest.mark.parametrize(("nodes", "cause"), [(1, "single node"), (3, "32,000 x 5,120")])
def test_a_request_is_solved_but_only_its_fix_is_exported(nodes, cause, tmp_path):
    data = job(nodes) | REQUIRED
    result = pl.solve(data)
    (warning,) = (each for each in result.warnings if each.code == "quantisation-unsupported")
    assert cause in warning.message
    with pytest.raises(pl.CapabilityError, match=f"{cause}.*`precision.gradients: 16`$"):
        pl.export(result, "deepspeed", tmp_path / "ds.json", options={"nearest": True})

    fixed = pl.solve(data, overrides=[warning.message.split("`")[1].replace(": ", "=")])
    (path,) = pl.export(fixed, "deepspeed", tmp_path / "ds.json")
    assert "zero_quantized_gradients" not in path.read_text()


@pytest.mark.exhaustive
def test_the_advised_quantisation_has_an_export(tmp_path):
    (advice,) = (
        each
        for each in advice_of(pl.solve(job(3)), with_upgrades=True).upgrades
        if "ZeRO++" in each.where
    )
    settings = settings_in(advice.message)
    (path,) = pl.export(pl.solve(job(3), overrides=settings), "deepspeed", tmp_path / "ds.json")
    assert "zero_quantized_weights" in path.read_text()
