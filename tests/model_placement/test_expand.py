"""The nodes and sizes that the shared descriptions give."""

import pytest

import planner as pl

POOL = {"name": "p", "hosts": "n[1-2]", "gpus_per_node": 2}
POOL["gpu"] = {"memory": "20 GB", "link_bandwidth": "10 GB/s"}
HEAD = {"problem": "model_placement", "schema_version": 1, "name": "shared"}
SHARED = HEAD | {"cluster": {"pools": [POOL]}, "models": [{"model": "gpt2", "rate": "1 Hz"}]}


def test_equals_the_instance_written_by_hand():
    rates = [f"{rate} Hz" for rate in range(1, 7)]
    named = [{"name": rate[0], "model": "llama-3-8b", "rate": rate} for rate in rates]
    job = {"parameter_bytes": 1, "memory_share": 0.5}
    shared = pl.load(SHARED | {"models": named, "job": job})
    sized = [{"name": rate[0], "size": "8030261248 B", "rate": rate} for rate in rates]
    gpu = {"count": 2, "memory": "20 GB", "reserved": "10 GB", "load_bandwidth": "25 GB/s"}
    nodes = [gpu | {"name": "n1/"}, gpu | {"name": "n2/"}]
    assert shared.data() == pl.load(HEAD | {"models": sized, "nodes": nodes}).data()
    assert shared.node_names() == ["n1/0", "n1/1", "n2/0", "n2/1"]
    # Each GPU keeps one model, so the two rarest are loaded.
    assert pl.solve(shared).value == pytest.approx(3 / 21 * 8.030261248 / 25)
    assert any("from host memory at 25 GB/s" in note for note in shared.origin.notes)


def test_an_entry_for_a_pool_adds_figures_or_groups_its_gpus():
    instance = pl.load(SHARED | {"nodes": [{"name": "p", "spare": "1 GB"}]})
    assert [(node.spare, node.reserved) for node in instance.nodes] == [(1e9, 1.6e9)] * 2
    assert (instance.models[0].name, instance.models[0].size) == ("gpt2", 2 * 124_439_808)
    grouped = pl.load(SHARED | {"nodes": [{"name": "p", "count": 2, "memory": "40 GB"}]})
    assert (grouped.node_names(), grouped.nodes[0].memory) == (["p0", "p1"], 40e9)


def test_notes_are_not_repeated_for_each_pool():
    pools = [POOL, POOL | {"name": "q", "hosts": "m1"}]
    assert pl.load(SHARED | {"cluster": {"pools": pools}}).origin.notes == (
        pl.load(SHARED).origin.notes
    )


def test_own_sizes_and_nodes_win_with_a_note():
    own = {"nodes": [{"name": "mine", "memory": "5 GB", "load_bandwidth": "1 GB/s"}]}
    instance = pl.load(SHARED | own, overrides={"models[0].size": "1 GB"})
    assert (instance.node_names(), instance.models[0].size) == (["mine"], 1e9)
    notes = " ".join(instance.origin.notes)
    assert "`size` of `gpt2`" in notes
    assert "`nodes` names no pool" in notes


@pytest.mark.parametrize(
    ("fields", "path"),
    [
        ({"nodes": [{"name": "p"}, {"name": "q"}]}, "nodes[1]"),
        ({"nodes": [{"name": "p", "spare": "3 kg"}]}, "nodes[0].spare"),
        ({"cluster": "dgx_h100", "nodes": [{"name": "dgx_h100", "slots": 0}]}, "nodes[0].slots"),
        ({"cluster": {"base": "dgx_h100", "nodes": 129}}, "cluster"),
        ({"models": [{"model": "lama", "rate": "1 Hz"}]}, "models[0].model"),
    ],
)
def test_one_error_in_the_users_own_place(fields, path):
    with pytest.raises(pl.InputError) as caught:
        pl.load(SHARED | fields)
    assert [found.path for found in caught.value.findings] == [path]
