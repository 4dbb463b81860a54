"""Duration, GPU-hours and cost of a run against hand calculations."""

import pytest

import planner as pl

NICS = [{"fabric": "ib", "profile": "NDR", "count": 8}]
PARAMETERS = 1_235_814_400  # Llama 3.2 1B, from its model card.


def evaluated(*pools, replicas=(12,), storage=None, tokens="2B", **fields):
    """Evaluate data parallelism on 12 GPUs, with a step of 12 x 1,000 tokens."""
    pools = [
        {"name": name, "gpu": "H100", "nodes": 3, "nics": NICS} | pool
        for name, pool in zip("ab", pools, strict=False)
    ]
    instance = {
        "problem": "heterogeneous_training",
        "schema_version": 1,
        "cluster": {"pools": pools, "storage": storage},
        "model": "llama-3.2-1b",
        "job": {"sequence": 1000, "global_batch": 12, "tokens": tokens},
        **fields,
    }
    hosts = [
        {"cluster": pool["name"], "replicas": count}
        for pool, count in zip(pools, replicas, strict=True)
    ]
    plan = {
        "kind": "pipeline",
        "data": 12,
        "micro_batch": 1,
        "sharding": "optimizer",
        "stages": [{"layers": 16, "tensor": 1, "hosts": hosts}],
    }
    result = pl.evaluate(instance, plan)
    assert not result.violations
    return result


def hours_without_failures(result):
    return 2e9 / 12_000 * result.value / 3600


def test_idle_gpus_of_a_used_node_are_paid_for_but_not_an_unused_node():
    result = evaluated({"price": 2.5})
    hours = hours_without_failures(result)
    assert result.metrics["duration"] == pytest.approx(3600 * hours)
    assert result.metrics["gpu_hours"] == pytest.approx(16 * hours)
    assert result.metrics["cost"] == pytest.approx(40 * hours)
    assert result.metrics["cost_per_billion_tokens"] == pytest.approx(20 * hours)


def test_each_pool_pays_the_price_of_its_gpu():
    prices = {"h100": 2, "H200": 3, "H20": 100}
    result = evaluated({"price": prices}, {"gpu": "H200", "price": prices}, replicas=(10, 2))
    assert result.metrics["cost"] == pytest.approx((32 + 24) * hours_without_failures(result))


def test_the_cost_is_unknown_if_a_pool_in_use_has_no_price():
    metrics = evaluated({"price": 2}, {}, replicas=(8, 4)).metrics
    assert metrics["cost"] is None
    assert "cost_per_billion_tokens" not in metrics


def test_a_price_list_must_have_the_gpu():
    with pytest.raises(pl.InputError, match="no price is given for H100"):
        evaluated({"price": {"H100-PCIe": 2}})


def test_checkpoints_and_lost_work(tmp_path):
    """60 s per checkpoint and a failure every 3 h: sqrt(2 x 60 x 10,800) = 1,138 s (Young 1974)."""
    storage = {"bandwidth": f"{14 * PARAMETERS / 60} B/s"}
    result = evaluated({"mtbf": "6 h", "price": 1}, storage=storage)
    overhead = 60 / 1138.42 + 1138.42 / 21_600
    assert result.metrics["checkpoint_interval"] == pytest.approx(1138.42)
    assert result.metrics["checkpoint_overhead"] == pytest.approx(overhead)
    hours = hours_without_failures(result) / (1 - overhead)
    assert result.metrics["cost"] == pytest.approx(16 * hours)
    result.save(tmp_path / "result.json")
    assert pl.verify(tmp_path / "result.json").ok


def test_a_run_that_fails_before_a_checkpoint_is_written_has_no_duration():
    metrics = evaluated({"mtbf": "1 h"}, storage={"bandwidth": "1 MB/s"}).metrics
    assert metrics["checkpoint_overhead"] == 1
    assert "duration" not in metrics


def test_an_mtbf_without_storage_is_reported():
    result = evaluated({"mtbf": "6 h"})
    assert any("failures are not counted" in note for note in result.provenance.notes)


@pytest.mark.parametrize(("other_mtbf", "is_counted"), [("6 h", True), (None, False)])
def test_the_note_on_failures_follows_a_storage_bandwidth_beside_the_cluster(
    other_mtbf, is_counted
):
    pools = {"mtbf": "6 h"}, {"mtbf": other_mtbf}
    result = evaluated(*pools, replicas=(6, 6), storage_bandwidth="2 GB/s")
    assert ("checkpoint_overhead" in result.metrics) == is_counted
    assert any("failures are not counted" in note for note in result.provenance.notes) != is_counted
