"""What the three training problems make of `cluster`, `model` and `job`."""

import json

import pytest

import planner as pl
from planner.formats.frameworks.huggingface.deepspeed import deepspeed_config
from planner.formats.frameworks.megatron.layout import arguments, megatron_settings
from planner.formats.registry import export_file
from planner.models.costs.layout import Layout
from planner.models.descriptions.hardware import catalog

HIERARCHICAL, OPERATOR = SHARDING = ("hierarchical_sharding", "operator_sharding")
PIPELINE = "heterogeneous_training"
MODEL = {
    "kind": "transformer",
    "layers": 2,
    "hidden": 8,
    "heads": 4,
    "key_value_heads": 2,
    "feed_forward": 12,
    "vocabulary": 20,
    "gated": True,
}
NIC = {"fabric": "ib", "protocol": "ib", "bandwidth": "50 B/s", "count": 2, "efficiency": 0.8}
POOL = {
    "name": "a",
    "nodes": 2,
    "gpus_per_node": 2,
    "gpu": {
        "peak": "1250 FLOP/s",
        "memory_bandwidth": "100 B/s",
        "memory": "1 MB",
        "link_bandwidth": "400 B/s",
    },
    "nics": [NIC],
    "calibration": {"matrix_width": 2, "link_efficiency": 0.5},
    "speed": 0.5,
}
JOB = {"sequence": 10, "global_batch": 8}
FUSED = {"framework": "other"}


def load(problem, *changes, pool=None, job=None, **own):
    data = {"problem": problem, "schema_version": 1, "name": "job", "model": MODEL}
    data |= {"cluster": {"pools": [POOL | (pool or {})]}, "job": JOB | (job or {})}
    return pl.load(data | own, overrides=changes)


def notes(instance):
    return " ".join(instance.origin.notes)


def test_hierarchical_sharding_equals_the_instance_by_hand():
    # 10 tokens x (2 x (960 + 160) + 320) FLOP at 1250 / (1 + 2 / 8) FLOP/s and half speed.
    # A layer keeps 2000 B or its input of 160 B; logits take 800 B and buffers 320 B.
    full = {"name": "full", "activations": (320 + 1120 + 1840) / 5120, "forward": 2240 / 2560}
    batch = {"sequences": 2, "activations": "5120 B", "forward": "51.2 s", "backward": "102.4 s"}
    batch["recomputation"] = [{"name": "none", "activations": 1, "forward": 0}, full]
    node = {"name": "node", "fanout": 2, "unit_bandwidth": "100 B/s", "efficiency": 0.8}
    gpu = {"name": "gpu", "fanout": 2, "unit_bandwidth": "400 B/s", "efficiency": 0.5}
    classes = [
        {"name": "layer", "count": 2, "parameters": 496},
        {"name": "embedding", "parameters": 328, "unit_parameters": 168, "buckets": 2},
    ]
    by_hand = pl.instance(
        HIERARCHICAL,
        topology={"kind": "hierarchy", "levels": [gpu, node | {"latency": "2 us"}]},
        model={"classes": classes, "gradient_bytes": 4, "separate_output": True},
        training={"batch": batch, "collectives": "flat_ring", "overlap": "all"},
        policy={"frameworks": ["fsdp2", "deepspeed", "megatron_fsdp"], "as_exported": True}
        | {"by_framework": True},
        limits={"memory": "920 kB"},
        objective="step_time",
    )
    shared = load(HIERARCHICAL, "training.exposed=0", job=FUSED)
    for field in ("topology", "model", "policy", "limits", "objective"):
        assert shared.data()[field] == by_hand.data()[field]
    for own, other in zip(shared.training.options(), by_hand.training.options(), strict=True):
        assert dict(own) == pytest.approx(dict(other))
    # Those terms are checked by hand in `hierarchical_sharding/test_shared_costs.py`.
    plain = ["training.batch.optimizer=0 s", "training.coverable=1", "training.buckets.exposed=[0]"]
    plain += ["training.buckets.count=4", "training.exposed=0"]
    shared = load(HIERARCHICAL, *plain, job=FUSED)
    assert pl.solve(shared).value == pytest.approx(pl.solve(by_hand).value)


def test_unfused_kernels_need_more_activation_memory():
    # Per token: 2 layers x (8 x 8 B of norms + 2 x 12 B of the gate), and 8 x 20 B of the loss.
    fused, unfused = (load(HIERARCHICAL, job=job).training.batch for job in (FUSED, {}))
    assert unfused.activations > fused.activations + 10 * (2 * 88 + 160)

    # The count by tensor is larger still. A layer saves 16 B per hidden unit in its norms, 48 B in
    # attention and 8 B per inner unit. The last norm and the loss take 12 B per element.
    per_token = 2 * (16 * 8 + 48 + 8 * 12) + 12 * (8 + 20)
    assert unfused.activations == pytest.approx(1.01 * 10 * per_token)


def test_operator_sharding_equals_the_instance_by_hand():
    dimensions = [
        {"name": "node", "size": 2, "bandwidth": "40 B/s", "latency": "2 us"},
        {"name": "gpu", "size": 2, "bandwidth": "200 B/s"},
    ]
    device = {"compute": "500 FLOP/s", "memory_bandwidth": "50 B/s"}
    shape = {"layers": 2, "hidden": 8, "heads": 4, "kv_heads": 2, "ffn": 12, "vocabulary": 20}
    by_hand = pl.instance(
        OPERATOR,
        schema_version=1,
        name="job",
        topology={"dimensions": dimensions, "device": device},
        model={"transformer": shape | {"gated": True}, "batch": 8, "sequence": 10},
        training={"gradient_bytes": 4},
        limits={"memory": "920 kB"},
    )
    assert load(OPERATOR).data() == by_hand.data()
    assert load(OPERATOR, training=None).training is None
    assert load(OPERATOR, job={"parameter_bytes": 1}).view.tensors["w_up_0"].width == 1
    policy = {"frameworks": ["megatron"]}
    padded = load(OPERATOR, "model.vocabulary=21", policy=policy)
    assert (padded.model.transformer.vocabulary, "padded" in notes(padded)) == (22, True)


def test_nvlink_domains_and_oversubscription_carry_over_to_the_derived_topology():
    pool = POOL | {"nodes": 4, "nodes_per_domain": 2}
    # Two uplinks of 100 B/s carry half of what four nodes send.
    fabric = {"kind": "leaf_spine", "leaves": 2, "spines": 1, "link_rate": "100 B/s"}
    cluster = {"pools": [pool], "fabrics": {"ib": fabric}}
    levels = load(HIERARCHICAL, cluster=cluster).topology.levels
    assert [(x.name, x.fanout, x.unit_bandwidth) for x in levels] == [
        ("gpu", 4, 400),
        ("domain", 2, 200),
    ]
    assert [(x.gpus, x.uplinks) for x in levels[1].switches] == [(4, 100)] * 2
    mesh = load(OPERATOR, cluster=cluster)
    assert [(x.size, x.bandwidth) for x in mesh.topology.dimensions] == [(2, 20), (4, 200)]
    assert "oversubscribed 2:1" in notes(mesh)


def test_a_nic_efficiency_curve_is_kept_for_sharding_and_flattened_with_a_note_for_a_mesh():
    points = [{"size": "1 B", "efficiency": 0.1}, {"size": "1 kB", "efficiency": 0.6}]
    pool = {"nics": [NIC | {"efficiency": [{"points": points}]}]}
    (curve,) = load(HIERARCHICAL, pool=pool).topology.levels[1].efficiency
    assert [point.efficiency for point in curve.points] == [0.1, 0.6]
    mesh = load(OPERATOR, pool=pool)
    assert (mesh.topology.dimensions[0].bandwidth, "curves" in notes(mesh)) == (30, True)


@pytest.mark.parametrize("problem", [*SHARDING, PIPELINE])
def test_one_gpu_needs_no_network(problem):
    gpu = {key: value for key, value in POOL["gpu"].items() if key != "link_bandwidth"}
    alone = load(problem, pool={"nodes": 1, "gpus_per_node": 1, "nics": [], "gpu": gpu})
    assert pl.solve(alone).status == "optimal"


def test_the_users_figures_replace_the_estimates():
    measured = load(HIERARCHICAL, job={"step_time": "6 s"}).training.batch
    assert (measured.forward, measured.backward) == pytest.approx((1, 2))
    assert load(HIERARCHICAL, training={"microbatches": 3}).training.batch is None
    assert load(HIERARCHICAL, job={"global_batch": 9, "pad": True}).training.batch.sequences == 3
    topology = {"levels": [{"name": "all", "fanout": 8, "unit_bandwidth": "1 B/s"}]}
    assert load(HIERARCHICAL, topology=topology).training.batch.sequences == 1
    no_peak = {"gpu": {"memory": "1 MB", "link_bandwidth": "400 B/s"}}
    batch = {"sequences": 1, "activations": "1 B", "forward": "1 s", "backward": "2 s"}
    assert load(HIERARCHICAL, pool=no_peak, training={"batch": batch}).training.batch.forward == 1


@pytest.mark.parametrize(
    ("problem", "changes", "words"),
    [
        *((x, {"cluster": {"pools": [POOL, POOL | {"name": "b"}]}}, "pool: a") for x in SHARDING),
        *((x, {"pool": {"nics": []}}, "no network") for x in SHARDING),
        *((x, {"pool": {"gpus_per_node": 1, "gpu": {"memory": "1 GB"}}}, "peak") for x in SHARDING),
        (OPERATOR, {"pool": {"nodes": 3, "nodes_per_domain": 2}}, "do not fill"),
        (OPERATOR, {"job": {"flash_attention": False}}, "fused"),
        (OPERATOR, {"job": {"global_batch": None}}, "job.global_batch"),
        (OPERATOR, {"model": "deepseek-v3"}, "latent attention"),
        (HIERARCHICAL, {"job": {"global_batch": 9}}, "Write 8 or 12"),
        (HIERARCHICAL, {"job": {"sequence": None}}, "job.sequence"),
        (HIERARCHICAL, {"training": {"batch": {"sequences": "many"}}}, "integer"),
        (HIERARCHICAL, {"topology": {"levels": 3}}, "topology.levels"),
    ],
)
def test_an_unsupported_description_is_refused_with_the_reason(problem, changes, words):
    with pytest.raises(pl.InputError, match=words):
        load(problem, **changes)


@pytest.mark.parametrize(
    ("problem", "fields", "words"),
    [
        (HIERARCHICAL, {"experts": 4, "experts_per_token": 2}, "without expert parallelism"),
        (HIERARCHICAL, {"key_value_rank": 4, "rope_size": 2}, "less certain"),
        (HIERARCHICAL, {"prediction_layers": 1}, "prediction layers are not counted"),
        (OPERATOR, {"window": 4}, "as full attention"),
        (OPERATOR, {"tied": True}, "adds 13.8%"),
        (PIPELINE, {"positions": 100}, "left out: 39.6%"),
    ],
)
def test_each_approximated_model_feature_gets_a_note(problem, fields, words):
    assert words in notes(load(problem, model=MODEL | fields))


@pytest.mark.exhaustive
@pytest.mark.parametrize("problem", [*SHARDING, PIPELINE])
def test_every_catalog_gpu_gives_a_valid_training_instance(problem):
    for name in catalog("gpus"):
        instance = load(problem, pool={"gpu": name, "nics": [{"fabric": "ib", "profile": "HDR"}]})
        assert "cluster" not in instance.expanded_data()


def test_overriding_the_architecture_replaces_the_shape_of_the_previous_model():
    changed = load(PIPELINE, "model.architecture=llama-7b", model="gpt2")
    assert (changed.model.hidden, changed.model.positions) == (4096, None)


def test_an_export_has_the_batch_of_the_job(tmp_path):
    instance = load(HIERARCHICAL)
    export_file("deepspeed", pl.solve(instance, "zero2"), instance, tmp_path / "config.json", {})
    config = json.loads((tmp_path / "config.json").read_text())
    assert config["gradient_accumulation_steps"] * config["train_micro_batch_size_per_gpu"] == 2


def test_a_plan_that_recomputes_says_so(tmp_path, caplog):
    assert "checkpointing" not in str(pl.solve(load(HIERARCHICAL), "zero1").provenance.notes)
    # 1320 parameters x (6 + 12 / 4) B, and activations of 5120 B or, recomputed, 3280 B.
    free = {"frameworks": ["any"]}
    instance = load(HIERARCHICAL, job=FUSED, limits={"memory": "16 kB"}, policy=free)
    result = pl.solve(instance, "zero1")
    assert (result.metrics["memory"], result.status) == (pytest.approx(11_880 + 3280), "feasible")
    # With room for one sequence, two micro-batches are faster than recomputing.
    roomier = pl.solve(
        load(HIERARCHICAL, job=FUSED, limits={"memory": "20 kB"}, policy=free), "zero1"
    )
    assert roomier.metrics["schedule"] == "2x1-none"
    assert str(result).count("recomputation") == 1
    export_file("deepspeed", result, instance, tmp_path / "config.json")
    assert "activation checkpointing" in caplog.text


def test_a_gpu_has_the_memory_that_its_driver_reports():
    """The job does not fit in 92 % of 80 GB."""
    pool = {"name": "a", "nodes": 1, "gpus_per_node": 1, "gpu": "H100-80G"}
    question = {"model": {"base": "llama-3-8b", "layers": 14}, "cluster": {"pools": [pool]}}
    result = pl.solve(load(PIPELINE, job={"sequence": 1024, "global_batch": 1}, **question))
    assert 0.92 * 80e9 < result.metrics["peak_memory"] < 0.92 * 81_559 * 2**20


def test_a_layout_translates_to_megatron_arguments_and_a_deepspeed_config():
    layout = Layout(tensor=2, data=4, micro_batch=3, micro_batches=5, sharding="optimizer")
    assert arguments(megatron_settings(layout, with_precision=True)) == (
        "--micro-batch-size 3 --global-batch-size 60 --tensor-model-parallel-size 2 "
        "--pipeline-model-parallel-size 1 --sequence-parallel --bf16 --use-distributed-optimizer\n"
    )
    assert deepspeed_config(layout) == {
        "gradient_accumulation_steps": 5,
        "train_micro_batch_size_per_gpu": 3,
        "bf16": {"enabled": True},
        "data_types": {"grad_accum_dtype": "fp32"},
        "communication_data_type": "fp32",
        "zero_optimization": {"stage": 1},
    }
    with pytest.raises(ValueError, match="does not shard gradients"):
        megatron_settings(Layout(sharding="gradients"))


def test_nvlink_is_never_assumed_silently():
    gpu = {key: value for key, value in POOL["gpu"].items() if key != "link_bandwidth"}
    with pytest.raises(pl.InputError, match="NVLink is not assumed"):
        load(PIPELINE, pool={"gpu": gpu})
    # The problem's own `clusters` keep their default, with a warning.
    own = load(PIPELINE, cluster=None, clusters=[POOL | {"gpu": gpu}], search={"tensor": 2})
    assert "gpu-link-assumed" in [warning.code for warning in pl.solve(own).warnings]
