"""An engine's JSON map as the current placement."""

import pytest

import planner as pl

WORKLOAD = {"loads": [[9, 7, 2, 1], [1, 8, 6, 3]]}
MODEL = {"experts": 4, "layers": 2, "dense_layers": [0]}


@pytest.mark.parametrize("export", ["sglang", "eplb"])
def test_an_exported_map_is_read_as_the_current_placement(make, tmp_path, export):
    first = pl.solve(make(2, WORKLOAD, model=MODEL), "eplb")
    pl.export(first, export, tmp_path / "map.json")
    second = pl.solve(make(2, WORKLOAD, model=MODEL, migration={"placement": "map.json"}), "eplb")
    assert second.metrics["moves"] == 0

    second.save(tmp_path / "second.result.json")
    assert pl.verify(tmp_path / "second.result.json").ok


@pytest.mark.parametrize(
    "text",
    ["", "{}", "null", "[[0, 1], [2]]", '{"target": 1}', '{"layer_list": []}', "[[0, 1, 2, NaN]]"],
)
def test_other_json_is_refused(make, tmp_path, text):
    (tmp_path / "map.json").write_text(text)
    with pytest.raises(pl.InputError, match=r"migration\.placement"):
        make(2, {"loads": [[9, 7, 2, 1]]}, migration={"placement": "map.json"})


def test_a_map_is_not_read_as_loads(make, tmp_path):
    (tmp_path / "map.json").write_text('{"phy2log": [[0, 1]]}')
    with pytest.raises(pl.InputError, match="is not an"):
        make(2, {"loads": "map.json"})
