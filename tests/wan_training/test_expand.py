"""The model and link that the shared descriptions give."""

import pytest

import planner as pl
from planner.results.instance import question_rows

HEAD = {"problem": "wan_training", "schema_version": 1, "name": "shared"}
HEAD |= {"objective": "utilisation", "choices": {"schedules": ["diloco"], "inner_steps": [5]}}
MODEL = {"kind": "transformer", "layers": 4, "hidden": 1024, "heads": 8, "vocabulary": 1000}
JOB = {"sequence": 512, "global_batch": 96}
GPU = {"memory": "4 GB", "peak": "1 TFLOP/s", "memory_bandwidth": "1 GB/s"}
WAN = {"fabric": "wan", "protocol": "tcp", "bandwidth": "1 GB/s", "latency": "1 ms"}
PARAMETERS = 4 * (12 * 1024 + 2) * 1024 + 2 * 1000 * 1024 + 1024
SAMPLE_FLOP = 3 * 512 * (4 * (24 * 1024**2 + 2 * 512 * 1024) + 2 * 1000 * 1024)


def pool(name, **fields):
    own = {"nodes": 2, "gpus_per_node": 1, "gpu": GPU, "calibration": "ideal", "nics": [WAN]}
    return {"name": name} | own | fields


def load(pools, links=(), **fields):
    cluster = {"kind": "cluster", "pools": pools, "links": list(links)}
    return pl.load(HEAD | {"cluster": cluster, "model": MODEL, "job": JOB} | fields)


def test_equals_the_instance_written_by_hand():
    trunk = {"a": "a", "b": "b", "trunk": "0.1 GB/s", "latency": "9 ms"}
    shared = load([pool("a", nodes=1), pool("b", nodes=1, speed=0.5)], [trunk])
    # The GPU of the slower site computes 48 samples at half its peak.
    step = f"{48 * SAMPLE_FLOP / 0.5e12} s"
    model = {"layers": 4, "parameters": PARAMETERS, "step_time": step, "gradient_bits": 32}
    link = {"bandwidth": "0.1 GB/s", "latency": "20 ms"}
    written = pl.load(HEAD | {"model": model, "link": link})
    assert dict(shared.model) == pytest.approx(dict(written.model))
    assert pl.solve(shared).value == pytest.approx(pl.solve(written).value)


def test_uneven_pools_are_pairs():
    link = load([pool("a"), pool("b"), pool("c", nodes=1)]).link
    pairs = {pair.a + pair.b: pair.bandwidth for pair in link.between}
    assert pairs == {"ab": 1.8e9, "ac": 0.9e9, "bc": 0.9e9}
    assert link.latency == pytest.approx(4e-3)


def test_one_pool_stands_for_every_site_of_the_users_link():
    instance = load([pool("a", nics=[])], link={"participants": 4, "bandwidth": "1 GB/s"})
    assert instance.model.step_time == pytest.approx(12 * SAMPLE_FLOP / 1e12)
    assert any("`a` has no `nics`" in note for note in instance.origin.notes)


def test_a_site_on_a_slow_network_trains_on_one_node():
    slow = WAN | {"bandwidth": "1 kB/s"}
    instance = load([pool("a", nics=[slow])], link={"bandwidth": "1 GB/s"})
    assert instance.model.step_time == pytest.approx(48 * SAMPLE_FLOP / 1e12)


def test_the_nics_towards_other_sites_do_not_slow_a_site_down():
    slow = WAN | {"bandwidth": "1 kB/s"}
    instance = load([pool("a", nics=[slow]), pool("b", nics=[slow])])
    assert instance.model.step_time == pytest.approx(24 * SAMPLE_FLOP / 1e12)
    assert any("`a` lists no fabric of its own" in note for note in instance.origin.notes)


def test_an_rdma_fabric_is_priced_even_if_another_site_lists_it():
    slow = WAN | {"protocol": "ib", "bandwidth": "1 kB/s"}
    instance = load([pool("a", nics=[slow]), pool("b", nics=[slow])])
    assert instance.model.step_time == pytest.approx(48 * SAMPLE_FLOP / 1e12)


@pytest.mark.parametrize(("count", "samples_in_turn"), [(1, 48), (0, 24)])
def test_a_working_fabric_of_its_own_is_priced_beside_faster_nics(count, samples_in_turn):
    own = WAN | {"fabric": "lan", "bandwidth": "1 kB/s", "count": count}
    instance = load([pool("a", nics=[WAN, own]), pool("b", nics=[WAN])])
    assert instance.model.step_time == pytest.approx(samples_in_turn * SAMPLE_FLOP / 1e12)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("model", "gpu", "nodes", "nics", "sequence", "samples"),
    [
        ("qwen3-30b-a3b", "H100", 4, {"profile": "NDR", "count": 8}, 4096, 256),
        ("llama-3-70b", "H100", 8, {"profile": "NDR", "count": 8}, 8192, 256),
        ("llama-3-8b", "A100-80G", 1, {"profile": "NDR", "count": 8}, 32768, 16),
        ("llama-3-8b", "H100", 4, {"profile": "RoCE-200", "count": 1}, 4096, 64),
        ("gpt2-xl", "H100", 2, {"profile": "TCP-25"}, 1024, 64),
    ],
)
def test_the_step_is_that_of_the_sites_training_plan(model, gpu, nodes, nics, sequence, samples):
    site = {"name": "site", "nodes": nodes, "gpu": gpu, "nics": [{"fabric": "net", **nics}]}
    shared = {"schema_version": 2, "cluster": {"pools": [site]}, "model": model}
    job = {"sequence": sequence, "global_batch": samples}
    planned = pl.solve(shared | {"problem": "heterogeneous_training", "job": job}).value

    both_sites = {"job": job | {"global_batch": 2 * samples}, "link": {"bandwidth": "1 GB/s"}}
    assert pl.load(HEAD | shared | both_sites).model.step_time == pytest.approx(planned, rel=0.1)


def test_a_measured_step_needs_no_cluster():
    fields = {"model": "deepseek-v3", "job": {"step_time": "3 s"}, "link": {"bandwidth": "1 GB/s"}}
    model = pl.load(HEAD | fields).model
    assert (model.layers, model.step_time) == (61, 3)


@pytest.mark.parametrize(
    ("pools", "fields", "words"),
    [
        ([pool("a"), pool("b", gpu={"memory": "1 GB"})], {}, "`peak`"),
        ([pool("a"), pool("b", nics=[])], {}, "part of a ring"),
        ([pool("a"), pool("b")], {"model": "gpt2-xl"}, "does not fit `a`"),
        ([pool("a"), pool("b")], {"job": {"sequence": 8}}, "job.global_batch"),
    ],
)
def test_refusals(pools, fields, words):
    with pytest.raises(pl.InputError, match=words):
        load(pools, **fields)


def sites(names, links=(), **fields):
    """Return an instance of version 2 whose NICs state no latency."""
    nics = [{"fabric": "wan", "profile": "TCP-25"}]
    return load([pool(name, nics=nics) for name in names], links, **{"schema_version": 2} | fields)


@pytest.mark.parametrize(
    ("names", "link", "latency"),
    [
        ("ab", None, None),
        ("ab", {"trunk": "1 GB/s"}, None),
        # Two rounds, each of one hop with the NICs' 40 us.
        ("ab", {"latency": "1 ms"}, 2 * 1.04e-3),
        ("ab", {"latency": "0 s"}, 2 * 40e-6),
        # A short hop says nothing of the two others, but a long one delays the whole ring.
        ("abc", {"latency": "1 ms"}, None),
        ("abc", {"latency": "30 ms"}, 4 * 30.04e-3),
    ],
)
def test_sites_without_a_stated_latency_get_that_of_a_wan(names, link, latency):
    instance = sites(names, [{"a": "a", "b": "b"} | link] if link else [])
    assert instance.link.latency == pytest.approx(latency or 10e-3)

    assumed = dict(question_rows(instance)).get("assumed", "")
    assert ("`link.latency` is 10 ms" in assumed) == (latency is None)


def test_the_latency_of_a_nic_counts_as_stated():
    near = pool("a", nics=[{"fabric": "wan", "profile": "TCP-25"}])
    assert load([near, pool("b")], schema_version=2).link.latency == pytest.approx(2e-3)


def test_version_1_keeps_the_latency_of_the_nics_and_says_so():
    instance = sites("ab", schema_version=1)
    assert instance.link.latency == pytest.approx(80e-6)
    assert any("without a stated latency" in note for note in instance.origin.notes)

    stated = sites("ab", schema_version=1, link={"latency": "3 ms"})
    assert not any("without a stated latency" in note for note in stated.origin.notes)
