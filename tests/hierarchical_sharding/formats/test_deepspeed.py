"""DeepSpeed's JSON for every plan it can run, and its refusal of the others."""

import json
import re

import pytest

from planner.models.base.errors import CapabilityError, InputError

N, NODE, ONE = (2, 2), (2, 1), (1, 1)


@pytest.mark.parametrize(
    ("vectors", "stage"),
    [
        ((ONE, ONE, ONE, ONE), 0),
        ((ONE, ONE, ONE, N), 1),
        ((ONE, ONE, N, N), 2),
        ((N, N, N, N), 3),
        ((N, NODE, N, N), 3),
    ],
)
def test_the_zero_stage_follows_the_sharded_states(export, machine, uniform, vectors, stage):
    values = json.loads(export("deepspeed", machine(), uniform(*vectors)))
    assert values["zero_optimization"]["stage"] == stage
    assert ("stage3_prefetch_bucket_size" in values["zero_optimization"]) == (stage == 3)


@pytest.mark.parametrize(
    ("vectors", "options", "advised"),
    [
        ((ONE, ONE, N, N), {}, []),
        ((N, N, N, N), {}, ["Init"]),
        ((NODE, NODE, NODE, NODE), {"version": "0.19.6"}, ["MiCS_Init"]),
    ],
)
def test_stage_3_says_how_to_build_the_model(
    export, machine, uniform, caplog, vectors, options, advised
):
    export("deepspeed", machine(), uniform(*vectors), **options)
    assert re.findall(r"under `deepspeed\.zero\.(\w+)`", caplog.text) == advised


def test_the_full_config_of_zero_plus_plus(export, machine, uniform, caplog):
    """Gradients are sent in half precision, which the quantisation kernels expect."""
    instance = machine(
        training={"microbatches": 4, "overlap": "prefetch"},
        precision={"forward": 8, "gradients": 4},
    )
    plan = uniform(N, NODE, N, N, bits={"forward": 8, "gradients": 4})
    assert (
        export("deepspeed", instance, plan)
        == """\
{
  "gradient_accumulation_steps": 4,
  "train_micro_batch_size_per_gpu": 1,
  "bf16": {
    "enabled": true
  },
  "communication_data_type": "fp16",
  "zero_optimization": {
    "stage": 3,
    "reduce_bucket_size": 500000000,
    "allgather_bucket_size": 500000000,
    "overlap_comm": true,
    "stage3_prefetch_bucket_size": 50000000,
    "stage3_param_persistence_threshold": 100000,
    "stage3_max_live_parameters": 1000000000,
    "stage3_max_reuse_distance": 1000000000,
    "zero_hpz_partition_size": 2,
    "zero_quantized_weights": true,
    "zero_quantized_gradients": true
  }
}
"""
    )
    assert "needs DeepSpeed 0.20.2" in caplog.text


@pytest.mark.parametrize(
    ("bits", "release", "needed"),
    [({"forward": 8, "backward": 8}, "0.19.5", "0.19.6"), ({"gradients": 4}, "0.19.9", "0.20.2")],
)
def test_a_version_with_a_quantisation_bug_is_refused(
    export, machine, uniform, caplog, bits, release, needed
):
    instance, plan = machine(precision=bits), uniform(N, N, N, N, bits=bits)
    with pytest.raises(CapabilityError, match=rf"needs DeepSpeed {needed}"):
        export("deepspeed", instance, plan, version=release)
    export("deepspeed", instance, plan, version=needed)
    assert "earlier releases" not in caplog.text


@pytest.mark.parametrize(("size", "hops"), [(None, False), (2, False), (1, True)])
def test_the_config_of_mics(export, machine, uniform, size, hops):
    """MiCS is for releases up to 0.19.6; groups beyond a node gather in two hops."""
    for options in ({}, {"version": "0.19.7"}):
        with pytest.raises(CapabilityError, match=r"MiCS was removed after release 0\.19\.6"):
            export("deepspeed", machine(), uniform(*[NODE] * 4), **options)
    options = {"version": "0.19.6"} | ({} if size is None else {"node_size": size})
    values = json.loads(export("deepspeed", machine(), uniform(*[NODE] * 4), **options))
    settings = values["zero_optimization"]
    assert settings["mics_shard_size"] == 2
    assert settings["mics_hierarchical_params_gather"] is hops
    assert "zero_hpz_partition_size" not in settings


def test_fp32_gradients_and_the_micro_batch_size_are_exported(export, machine, uniform):
    batch = {"sequences": 8, "activations": "1 MB", "forward": "1 s", "backward": "2 s"}
    model = {"parameters": 1e9, "unit_parameters": 0, "gradient_bytes": 4}
    instance = machine(training={"batch": batch}, model=model)
    plan = uniform(N, N, N, N).model_copy(update={"schedule": 2})
    values = json.loads(export("deepspeed", instance, plan))
    assert (values["gradient_accumulation_steps"], values["train_micro_batch_size_per_gpu"]) == (
        4,
        2,
    )
    assert values["data_types"] == {"grad_accum_dtype": "fp32"}
    with pytest.raises(CapabilityError, match=r"stage 0.*gradient_bytes: 2"):
        export("deepspeed", instance, uniform(ONE, ONE, ONE, ONE))


def test_fp32_parameters_disable_bf16_and_cannot_be_quantised(export, machine, uniform):
    wide = {"parameters": 1e9, "unit_parameters": 0, "parameter_bytes": 4, "gradient_bytes": 4}
    values = json.loads(export("deepspeed", machine(model=wide), uniform(N, N, N, N)))
    assert values["bf16"] == {"enabled": False}
    assert values["communication_data_type"] == "fp32"
    precision = {"gradients": 4}
    plan = uniform(N, N, N, N, bits=precision)
    with pytest.raises(CapabilityError, match="gradient_bytes: 2"):
        export("deepspeed", machine(model=wide, precision=precision), plan)


def test_a_refusal_names_the_nearest_supported_plan_and_its_slowdown(export, machine, uniform):
    instance = machine(limits={"memory": "5 GB"}, training={"microbatches": 4})
    plan = uniform(NODE, NODE, NODE, N)
    with pytest.raises(CapabilityError) as caught:
        export("deepspeed", instance, plan)
    text = str(caught.value)
    assert "parameters 2x2, secondary copy 2x1, gradients 2x2, optimizer 2x2" in text
    assert "0.52 s (+136 %), 5 GB (+0 %)" in text
    assert "the option `nearest=true`" in text


@pytest.mark.parametrize("given", [True, "true"])
def test_an_option_exports_the_nearest_supported_plan(export, machine, uniform, given):
    instance = machine(limits={"memory": "5 GB"}, training={"microbatches": 4})
    text = export("deepspeed", instance, uniform(NODE, NODE, NODE, N), nearest=given)
    assert json.loads(text)["zero_optimization"]["zero_hpz_partition_size"] == 2


def test_a_refusal_states_the_memory_needed_if_no_deepspeed_plan_fits(export, machine, uniform):
    instance = machine(limits={"memory": "3 GB"})
    with pytest.raises(CapabilityError, match=r"at least 4 GB"):
        export("deepspeed", instance, uniform(NODE, NODE, NODE, N), nearest=True)


@pytest.mark.parametrize(
    ("option", "message"),
    [({"nearest": "maybe"}, "neither true nor false"), ({"version": 0.2}, "all three numbers")],
)
def test_an_invalid_boolean_or_version_is_refused(export, machine, uniform, option, message):
    with pytest.raises(InputError, match=message):
        export("deepspeed", machine(), uniform(NODE, NODE, NODE, N), **option)


@pytest.mark.parametrize("format", ["deepspeed", "fsdp2", "verdict"])
def test_a_missing_plan_or_one_with_too_few_levels_is_refused(export, machine, uniform, format):
    with pytest.raises(CapabilityError, match="2 levels"):
        export(format, machine(), uniform((2,), (2,), (2,), (2,)))
    with pytest.raises(CapabilityError, match="holds no plan"):
        export(format, machine(), None)
