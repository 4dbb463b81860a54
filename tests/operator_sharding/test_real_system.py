"""Plans against Megatron-LM's published memory, and against laws that any real mesh obeys."""

import json
import math

import numpy as np
import pytest
from random_instances.operator_sharding import draw

import planner as pl

# Embedding and head, four matrices of attention, two of the feed-forward block.
PARAMETERS = 2 * 256 * 64 + 4 * 64 * 64 + 2 * 64 * 128
MEGATRON = {"frameworks": ["megatron_sequence"]}
SEEDS = [*range(3), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(3, 40))]


def job(tensor=2, element_bytes=2, **blocks):
    """Return a one-layer transformer on four data-parallel replicas."""
    shape = {"layers": 1, "hidden": 64, "heads": 4, "ffn": 128, "vocabulary": 256}
    return {
        "problem": "operator_sharding",
        "schema_version": 1,
        "name": "job",
        "topology": {
            "dimensions": [
                {"name": "data", "size": 4, "bandwidth": "1 GB/s"},
                {"name": "tensor", "size": tensor, "bandwidth": "10 GB/s"},
            ],
            "device": {"compute": "1 TFLOP/s", "memory_bandwidth": "1 TB/s"},
        },
        "model": {"transformer": shape, "batch": 8, "sequence": 2, "element_bytes": element_bytes},
        "training": {"gradient_bytes": 4},
    } | blocks


def codes(result):
    return [each.code for each in result.warnings]


@pytest.fixture
def exported(tmp_path):
    return lambda result, name: pl.export(result, name, tmp_path / "out")[0].read_text()


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("weight", "gradient", "optimizer", "held", "precision"),
    [
        (2, 2, 12, 4 + 16 / 4, ["--bf16", "--grad-reduce-in-bf16"]),
        (2, 4, 12, 6 + 12 / 4, ["--bf16"]),
        (4, 4, 8, 8 + 8 / 4, []),
    ],
)
def test_the_table_of_megatrons_guide(exported, weight, gradient, optimizer, held, precision):
    training = {"gradient_bytes": gradient, "optimizer_bytes": optimizer}
    result = pl.solve(job(element_bytes=weight, training=training, policy=MEGATRON))
    metrics = result.metrics
    assert (result.status, codes(result)) == ("optimal", [])
    assert metrics["memory_parameters"] + metrics["memory_states"] == held * PARAMETERS / 2
    # One reduce-scatter of gradients and one all-gather of weights among four replicas.
    assert metrics["sent"][0] == 3 / 4 * (gradient + weight) * PARAMETERS / 2
    assert [x for x in exported(result, "megatron-layout").split() if "bf16" in x] == precision


def test_without_the_corrections_the_released_costs_remain(exported, caplog):
    training = {"gradient_bytes": 4, "reduce_at_gradient_bytes": False}
    result = pl.solve(job(training=training, policy=MEGATRON | {"framework_memory": False}))
    assert result.metrics["memory_states"] == 16 / 4 * PARAMETERS / 2
    assert result.metrics["sent"][0] == 3 / 4 * (2 + 2) * PARAMETERS / 2
    exported(result, "megatron-layout")
    assert "more than the step time counts" in caplog.text


def test_a_plan_that_fits_only_with_sharded_gradients(exported, caplog):
    """The limit of 8 B per parameter lies between 2 + 16/4 and Megatron-LM's 6 + 12/4."""
    limits = {"memory": f"{8 * PARAMETERS / 2} B"}
    assert pl.solve(job(policy=MEGATRON, limits=limits)).status == "infeasible"
    result = pl.solve(job(limits=limits), "megatron_sequence")
    assert (result.status, codes(result)) == ("feasible", ["megatron-out-of-memory"])
    with pytest.raises(pl.CapabilityError, match="Megatron-LM needs"):
        exported(result, "megatron-layout")
    verdict = json.loads(exported(result, "framework-verdict"))["frameworks"][-1]
    assert (verdict["expressible"], verdict["nearest"]["status"]) == (False, "infeasible")
    exported(result, "dtensor")
    assert "STATES" in caplog.text


@pytest.mark.parametrize("method", ["megatron", "megatron_sequence"])
def test_a_method_named_after_megatron_exports(exported, method):
    result = pl.solve(job(), method)
    best = pl.solve(job(policy={"frameworks": [method]}))
    assert result.value == pytest.approx(best.value)
    assert result.metrics["megatron_memory"] == best.metrics["memory"]
    assert exported(result, "megatron-layout") == exported(best, "megatron-layout")
    with pytest.raises(pl.CapabilityError, match="shards must be even"):
        pl.solve(job(tensor=8), method)


def test_a_refusal_names_the_true_obstacle(exported):
    plan = pl.solve(job(), "megatron_sequence").plan
    embedding, *others = plan.parameters
    sharded = embedding.model_copy(update={"placement": "S1 S0"})
    result = pl.evaluate(job(), plan.model_copy(update={"parameters": (sharded, *others)}))
    with pytest.raises(pl.CapabilityError, match="`w_embedding` is stored as `S1 S0`"):
        exported(result, "megatron-layout")


def test_time_that_is_not_counted(exported, shipped):
    data = job(training={"hidden": 1}, policy=MEGATRON)
    del data["topology"]["device"]["memory_bandwidth"]
    result = pl.solve(data)
    assert codes(result) == ["memory-traffic-free", "overlap-exceeds-compute"]
    assert "--overlap-grad-reduce\n--overlap-param-gather" in exported(result, "megatron-layout")
    partial = shipped("hierarchical_all_reduce").data()
    partial["model"] = {
        "axes": {"t": 1, "h": 32},
        "inputs": {"x": "th", "w": "h"},
        "operators": [
            {"name": "dot", "kind": "matmul", "inputs": ["x", "w"], "output": {"y": "t"}}
        ],
    }
    assert codes(pl.solve(partial | {"pin": {"dot": "h"}})) == ["result-left-partial"]


@pytest.mark.parametrize("seed", SEEDS)
def test_capacity_conservation_and_monotonicity(seed):
    rng = np.random.default_rng(seed)
    gradient_bytes = int(rng.choice([2, 4]))
    data = draw(rng) | {"training": {"gradient_bytes": gradient_bytes}, "limits": {}}
    instance = pl.load(data)
    result = pl.solve(instance)
    assert result.status == "optimal"
    mesh = instance.topology.dimensions
    for sent, dimension in zip(result.metrics["sent"], mesh, strict=True):
        assert sent <= dimension.bandwidth * result.value
    model = data["model"]
    weights = len(model["parameters"]) * model["axes"]["h"] * model["axes"]["f"]
    devices = math.prod(each.size for each in mesh)
    assert devices * result.metrics["memory"] >= (2 + gradient_bytes + 12) * weights
    tight = pl.solve(data | {"limits": {"memory": f"{0.9 * result.metrics['memory']} B"}})
    assert tight.status == "infeasible" or tight.value >= result.value * (1 - 1e-12)
    data["topology"]["dimensions"][-1]["bandwidth"] = "20 MB/s"
    assert pl.solve(data).value <= result.value * (1 + 1e-12)
