"""The nodes and sizes that the shared descriptions give."""

import re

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


def on_one_gpu(models, **pool_fields):
    """Return data of version 2 for a GPU of 50 GB, of which 46 GB are usable."""
    pool = POOL | {"hosts": "n1", "gpus_per_node": 1, "gpu": POOL["gpu"] | {"memory": "50 GB"}}
    models = [{"name": f"m{index}", "rate": "1 Hz"} | model for index, model in enumerate(models)]
    return HEAD | {
        "schema_version": 2,
        "cluster": {"pools": [pool]},
        "nodes": [{"name": "p"} | pool_fields],
        "models": models,
    }


@pytest.mark.parametrize(("size", "residents"), [("10.5 GB", 4), ("10.6 GB", 3)])
@pytest.mark.parametrize("method", ["ilp", "fill", "popular_first"])
def test_every_resident_server_has_a_cache_and_starts(size, residents, method, tmp_path, caplog):
    result = pl.solve(on_one_gpu([{"size": size}] * 4), method)
    assert not result.violations
    assert result.plan.resident.sum() == residents

    pl.export(result, "vllm-models", tmp_path / "serve.txt")
    assert "may not start" not in caplog.text


@pytest.mark.parametrize(("share", "size", "residents"), [(0.5, "12 GB", 2), (1, "24.5 GB", 1)])
def test_a_lowered_memory_share_already_holds_the_caches(share, size, residents):
    data = on_one_gpu([{"size": size}] * 2) | {"job": {"memory_share": share}}
    assert pl.solve(data).plan.resident.sum() == residents


def test_a_cache_is_neither_loaded_nor_kept_in_host_memory():
    result = pl.solve(on_one_gpu([{"size": "22.5 GB"}] * 2, host_memory="22.5 GB"))
    assert result.value == pytest.approx(22.5 / 25 / 2)
    assert result.metrics["plan_misses"] > 1000  # The two evict each other.


def test_the_export_grants_each_server_its_own_cache(tmp_path):
    result = pl.solve(on_one_gpu([{"size": "10 GB", "cache": "21 GB"}, {"size": "10 GB"}]))
    (path,) = pl.export(result, "vllm-models", tmp_path / "serve.txt")
    # The two share the 4 GB that are left.
    assert re.findall(r"utilization (\S+)", path.read_text()) == ["0.66", "0.26"]


@pytest.mark.parametrize(
    ("model", "pool_fields", "version", "cache"),
    [
        ({"model": "gpt2"}, {"slots": 4}, 2, 1e9),
        ({"size": "2 GB"}, {}, 2, 1e9),
        ({"size": "2 GB", "cache": "0 B"}, {}, 2, 0),
        ({"size": "2 GB"}, {"slots": 4}, 2, 0),
        ({"size": "200 MB"}, {}, 2, 0),
        ({"model": "gpt2"}, {"reserved": "0 B"}, 2, 0),
        ({"model": "gpt2"}, {}, 1, 0),
    ],
)
def test_the_default_cache(model, pool_fields, version, cache):
    instance = pl.load(on_one_gpu([model], **pool_fields) | {"schema_version": version})
    assert instance.models[0].cache == cache
    assert pl.load(instance.data()) == instance
