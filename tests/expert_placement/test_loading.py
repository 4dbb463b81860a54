"""Overrides of a named model, and syntax errors in a running map."""

import pytest

import planner as pl

MIXTRAL = """
problem: expert_placement
model: mixtral-8x7b
workload: {synthetic: {skew: 1, drift: 0.2}}
"""


@pytest.mark.parametrize("gpus", ["topology: {gpus: 8}", "cluster: {base: dgx_h100, nodes: 1}"])
def test_a_size_of_a_named_model_can_be_set(gpus):
    view = pl.load(MIXTRAL + gpus, overrides=["model.layers=3"]).view
    assert (view.layers, view.experts) == (3, 8)


def test_a_syntax_error_in_a_map_has_its_position(tmp_path):
    (tmp_path / "map.json").write_text('{"phy2log":\n[[0, 1,]]}')
    file = tmp_path / "experts.yaml"
    file.write_text(MIXTRAL + "topology: {gpus: 8}\nmigration: {placement: {file: map.json}}")
    with pytest.raises(pl.InputError, match="not valid JSON at line 2, column"):
        pl.load(file)
