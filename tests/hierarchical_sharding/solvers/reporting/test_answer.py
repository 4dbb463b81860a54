"""How the answer, its table and `explain` name the levels of a machine."""

import pytest

import planner as pl
from planner.api.answer import answer_of

LEVELS = [
    {"name": "gpu", "fanout": 2, "unit_bandwidth": "100 GB/s"},
    {"name": "package", "fanout": 4, "unit_bandwidth": "100 GB/s"},
    {"name": "node", "fanout": 4, "unit_bandwidth": "1 GB/s"},
]
QUESTION = {
    "problem": "hierarchical_sharding",
    "topology": {"kind": "hierarchy", "levels": LEVELS},
    "model": {"parameters": 1e9, "unit_parameters": 0},
}


def evaluated(parameters, optimizer=(2, 4, 4), **overrides):
    sharding = dict.fromkeys(("parameters", "secondary", "gradients"), parameters)
    plan = {"kind": "uniform", "sharding": sharding | {"optimizer": optimizer}}
    return pl.evaluate(pl.load(QUESTION, overrides=overrides), plan)


@pytest.mark.parametrize(
    ("degrees", "group", "levels"),
    [
        ((2, 1, 1), "within each package", []),
        ((2, 4, 1), "within each node", []),
        ((2, 4, 2), "in 2 groups of 16 GPUs", []),
        ((1, 2, 1), "in 16 groups of 2 GPUs", ["in package", "in node", "in machine"]),
    ],
)
def test_the_table_lists_the_levels_only_where_the_sentence_leaves_them_open(
    degrees, group, levels
):
    result = evaluated(degrees)
    assert result.headline.startswith(
        f"Shard parameters and gradients {group}, optimizer states over all 32 GPUs"
    )
    assert list(answer_of(result).plan.head) == ["state", *levels, "shards", "per GPU"]
    assert list(result.to_frame())[1:4] == ["over gpu", "over package", "over node"]


def test_the_stated_saving_is_that_of_twice_the_bandwidth():
    result = evaluated((2, 4, 1))
    faster = evaluated((2, 4, 1), **{"topology.levels[2].unit_bandwidth": "2 GB/s"})
    saving = result.value - faster.value
    (reason,) = pl.explain(result).reasons
    assert f"between nodes saves at least {saving:.3g} s." in reason.message


def test_the_headline_does_not_count_groups_of_several_sizes():
    assert evaluated((2, 2, 1), optimizer=(2, 4, 2)).headline.startswith(
        "Shard parameters and gradients over 4 GPUs, optimizer states over 16 GPUs"
    )
