"""The cost terms shared with `train`, against hand calculations and in every search."""

import numpy as np
import pytest
from repeats import ALL, repeated

import planner as pl
from planner.models.hierarchical_sharding.costs.uniform import PlanSpace
from planner.models.hierarchical_sharding.evaluate import evaluate
from planner.solvers.hierarchical_sharding.common.uniform_optimum import find_optimum

ONE, PAIR, WHOLE = [1, 1], [2, 1], [2, 2]
BATCH = {"sequences": 1, "activations": "1 GB", "forward": "40 ms", "backward": "80 ms"}
LLAMA = {"cluster": "H100:8", "model": "llama-3-8b"}
JOB = {"sequence": 4096, "global_batch": 8}
IN_MEGATRON = JOB | {"framework": "megatron"}
TABLE, LAYER = 128_256 * 4096, 218_112_000


def zero(stage, shards=WHOLE, schedule=0):
    firsts = {"optimizer": 1, "gradients": 2, "parameters": 3, "secondary": 3}
    states = {name: shards if stage >= first else ONE for name, first in firsts.items()}
    return {"kind": "uniform", "sharding": states, "schedule": schedule}


def llama(**job):
    return pl.instance("hierarchical_sharding", **LLAMA, job=JOB | job)


@pytest.mark.parametrize(("plan", "ms"), [(zero(0), 200), (zero(3, PAIR), 100), (zero(1), 50)])
def test_the_shards_of_the_optimizer_divide_its_time(build, plan, ms):
    without, timed = (
        pl.evaluate(build(training={"batch": BATCH | more}, objective="step_time"), plan)
        for more in ({}, {"optimizer": "200 ms"})
    )
    assert timed.metrics["optimizer_time"] == pytest.approx(ms / 1000)
    assert timed.value - without.value == pytest.approx(ms / 1000)


def test_the_estimate_of_the_optimizer_follows_the_memory_bandwidth():
    pool = {"name": "a", "nodes": 1, "gpu": "H100", "speed": 0.5}
    pool["calibration"] = {"update_bytes": 67}
    instance = pl.instance(
        "hierarchical_sharding", **LLAMA | {"cluster": {"pools": [pool]}}, job=IN_MEGATRON
    )
    assert instance.training.batch.optimizer == pytest.approx(2 * 8_030_261_248 * 67 / 3350e9)


def test_a_measured_time_includes_the_optimizer():
    assert llama(step_time="1 s").training.batch.optimizer == 0
    measured = {"batch": {"forward": "1 s"}}
    instance = pl.instance("hierarchical_sharding", **LLAMA, job=JOB, training=measured)
    assert instance.training.batch.optimizer == 0


@pytest.mark.parametrize(
    ("stage", "milliseconds"),
    [
        # A collective sends for 60 ms. Its ring has two steps: 5 x 10 ms each, or 10 ms in FSDP.
        (0, 2 * 160 - 0.9 * 80),
        (1, 2 * 160 - 0.8 * 80),
        (2, 2 * 80 - 0.5 * 80),
    ],
)
def test_buckets_have_their_own_calls_and_overlap(build, hierarchy, stage, milliseconds):
    buckets = {"count": 5, "exposed": [0.1, 0.2]}
    training = {"batch": BATCH, "overlap": "all", "exposed": 0.5, "buckets": buckets}
    topology = hierarchy((2, 100), (2, 20), latency="10 ms")
    instance = build(topology, training=training, objective="step_time")
    assert pl.evaluate(instance, zero(stage)).value == pytest.approx(0.12 + milliseconds / 1000)


def test_the_embedding_takes_no_part_in_overlap(build):
    """Forward, 30 of 40 ms of compute can overlap; backward, 72 of 120 ms of collectives."""
    batch = BATCH | {"backward": "200 ms"}
    training = {"batch": batch, "overlap": "all", "covering": 0.75, "coverable": 0.6}
    instance = build(training=training, objective="step_time")
    assert pl.evaluate(instance, zero(3)).value == pytest.approx((240 + 180 - 30 - 72) / 1000)
    assert (llama().training.covering, llama().training.coverable) == pytest.approx(
        (1, 1 - TABLE / 8_030_261_248)
    )


def test_a_tied_embedding_computes_but_hides_nothing():
    """At the peak rate and without much attention, time is in proportion to the parameters."""
    pool = {"name": "a", "nodes": 1, "gpu": "H100", "calibration": "ideal"}
    fields = {
        "cluster": {"pools": [pool]},
        "model": "llama-3.2-1b",
        "job": IN_MEGATRON | {"sequence": 16},
    }
    covering = pl.instance("hierarchical_sharding", **fields).training.covering
    assert covering == pytest.approx(1 - 128_256 * 2048 / 1_235_814_400, rel=0.002)


@pytest.mark.parametrize(("framework", "stages"), [("megatron", 2), ("deepspeed", 3), (None, 2)])
def test_the_framework_decides_which_zero_stages_use_buckets(framework, stages):
    assert llama(framework=framework).view.bucket_stages == stages
    assert llama(framework="torchtitan").training.buckets is None


def test_fsdp2_ends_its_pass_with_the_buffers_of_one_embedding():
    """The embedding has a gradient, a reduction input and its result."""
    short = pl.load(llama(), overrides={"job.sequence": 64})
    metrics = pl.evaluate(short, zero(3, [8, 1])).metrics
    in_one_layer = short.view.schedules[0].final_share * metrics["memory_activations"]
    buffers = metrics["memory"] - in_one_layer - 16 * 8_030_261_248 / 8
    assert buffers == pytest.approx((2 + 4 + 4 / 8) * (TABLE + 4096), rel=1e-5)


def test_megatron_fsdp_gathers_both_embeddings_and_reduces_one():
    """Two layers are gathered too, and three have a bucket. Autograd holds one embedding."""
    metrics = pl.evaluate(llama(framework="megatron"), zero(3, [8, 1])).metrics
    buffers = metrics["memory"] - metrics["memory_activations"] - 18 * 8_030_261_248 / 8
    assert buffers == pytest.approx((2 * 2 + 4 + 2) * TABLE + (2 * 2 + 3 * 4) * LAYER, rel=1e-4)


def test_the_memory_of_zero_2_includes_the_reduction_queue_of_megatron_fsdp(build, hierarchy):
    buffers = 4 * (40e6 + LAYER + TABLE) + 2 * TABLE
    model = {"architecture": "llama-3-8b", "gradient_bytes": 4}
    policy = {"frameworks": ["megatron_fsdp"], "as_exported": True}
    memory = pl.evaluate(build(model=model, policy=policy), zero(2)).metrics["memory"]
    assert memory - (2 + 16 / 4) * 8_030_261_248 == pytest.approx(buffers, rel=1e-4)


def test_the_reduction_queue_holds_at_most_the_whole_model(build, hierarchy):
    """On 1,000 GPUs, the queue has space for 1e9 parameters. Two more units are under way."""
    model = {"parameters": 1e8, "unit_parameters": 1e7, "gradient_bytes": 4}
    policy = {"frameworks": ["megatron_fsdp"], "as_exported": True}
    instance = build(hierarchy((8, 50), (125, 20)), model=model, policy=policy)
    memory = pl.evaluate(instance, zero(2, [8, 125])).metrics["memory"]
    assert memory - (2 + 16 / 1000) * 1e8 == pytest.approx(4 * (1e8 + 2e7) + 2e7, rel=1e-4)


@pytest.mark.parametrize(("has_rings", "milliseconds"), [(False, 75 + 30), (True, 50 + 20 + 20)])
def test_hybrid_zero_2_gathers_its_update_in_two_steps(build, hierarchy, has_rings, milliseconds):
    """Of 2 GB, 3/4 go at 20 GB/s in three steps; or 1/4 at 10 and 1/2 at 50 GB/s, in one each."""
    training = {"collectives": "flat_ring", "hybrid_rings": has_rings}
    instance = build(hierarchy((2, 50), (2, 20), latency="10 ms"), training=training)
    plan = zero(2, PAIR)
    plan["sharding"]["optimizer"] = WHOLE
    assert pl.evaluate(instance, plan).metrics["update_time"] == pytest.approx(milliseconds / 1000)


@pytest.mark.parametrize(
    ("has_rings", "shards", "hidden_sync"), [(True, [4, 1], 1), (False, [4, 1], 0), (True, PAIR, 0)]
)
def test_rings_on_different_levels_run_concurrently(
    build, hierarchy, has_rings, shards, hidden_sync
):
    """Each kind of collective outlasts its pass, of which 40 and 80 ms are hidden once or twice."""
    training = {"batch": BATCH, "overlap": "all", "collectives": "flat_ring"}
    training["hybrid_rings"] = has_rings
    instance = build(hierarchy((4, 10), (2, 10)), training=training, objective="step_time")
    result = pl.evaluate(instance, zero(3, shards))
    hidden = 0.12 + result.metrics["communication_time"] - result.value
    assert hidden == pytest.approx(0.04 + 0.08 + hidden_sync * 0.08)


@pytest.mark.parametrize(
    ("name", "is_separate", "calls"),
    [("llama-3-8b", None, 2), ("llama-3-8b", False, 2), ("llama-3.2-1b", None, 1)],
)
def test_an_architecture_has_two_embeddings_unless_they_are_tied(build, name, is_separate, calls):
    instance = build(model={"architecture": name, "separate_output": is_separate})
    tables = instance.view.layers[-1]
    assert tables.buckets == calls
    assert tables.largest_unit == pytest.approx(tables.parameters / calls, rel=1e-4)


def test_torchtitan_chunks_the_loss_when_it_recomputes():
    """The inputs of 32 layers, one layer less its input, and an eighth of the logits."""
    logits = 4 * 128_256  # As traced in TorchTitan 0.5.
    layer = 2 * (4 * 4096 + 6144 + 4096 + 3 * 14_336)
    for chunks, divisor in ((None, 8), (1, 1)):
        recomputed = llama(framework="torchtitan", loss_chunks=chunks).view.schedules[-1]
        per_token = 31 * 2 * 4096 + layer + logits / divisor
        assert recomputed.activations == pytest.approx(4096 * per_token, rel=1e-3)


def test_an_update_in_two_steps_needs_no_further_group(build):
    training = {"collectives": "flat_ring", "hybrid_rings": True}
    instance = build(training=training, limits={"communicators": 2})
    space = PlanSpace(instance.view)
    listed = [plan for points in space.points() for plan in space.plans(points)]
    states = {(x.sharding.parameters, x.sharding.gradients, x.sharding.optimizer) for x in listed}
    assert ((1, 1), (2, 1), (2, 2)) in states
    assert all(evaluate(instance, plan).metrics["communicators"] <= 2 for plan in listed)


@repeated("seed", range(24), quick=1, in_ci=ALL)
def test_searches_and_the_array_form_give_the_evaluators_step_times(build, hierarchy, seed):
    rng = np.random.default_rng(seed)
    batch = BATCH | {"sequences": 2, "optimizer": f"{rng.uniform(0.01, 1)} s"}
    training = {"batch": batch, "overlap": ("all", "none", "prefetch")[seed % 3], "exposed": 0.4}
    training |= {"covering": rng.uniform(0.5, 1), "coverable": rng.uniform(0.5, 1)}
    if seed % 6 != 1:
        exposed = rng.uniform(size=rng.integers(1, 4)).tolist()
        training["buckets"] = {"count": rng.uniform(1, 9), "exposed": exposed}
    if seed % 6 != 1 and seed % 4 < 2:
        training |= {"collectives": "flat_ring", "hybrid_rings": True}
    classes = [{"name": "a", "count": 3, "parameters": 2e8}, {"name": "b", "parameters": 4e8}]
    fields = {"training": training, "model": {"classes": classes}}
    fields["objective"] = "communication_time" if seed % 5 == 4 else "step_time"
    topology = hierarchy((2, 100), (2, 20), latency="3 ms")
    instance = build(topology, **fields)
    space, score = PlanSpace(instance.view), pl.evaluator(instance)
    for points in space.points():
        plans = space.plans(points)
        times = [evaluate(instance, plan).objective.value for plan in plans]
        assert points.time == pytest.approx(times, rel=1e-12)
        assert score([score.array(plan) for plan in plans])[0] == pytest.approx(times, rel=1e-12)
    best = pl.solve(instance).value
    if seed % 6 == 1:
        assert find_optimum(instance.view, by_levels=True).time == pytest.approx(best)
    if seed % 3 and seed > 12:
        assert pl.solve(instance, "formulation").value == pytest.approx(best)
        mixed = pl.solve(build(topology, **fields, policy={"mixed": True}))
        assert mixed.verified
        assert mixed.bound <= mixed.value <= best * (1 + 1e-9)
