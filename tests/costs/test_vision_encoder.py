"""Trainer loads a checkpoint's vision encoder, even to train on text."""

import pytest
from flat_layouts import layout_of

import planner as pl
from planner.models.costs.compute import Device
from planner.models.costs.parts import Links, Ring
from planner.models.costs.pricing import model_costs
from planner.models.descriptions.hardware import Calibration
from planner.models.descriptions.hf_config import read_hf_config
from planner.models.descriptions.job import Adapter
from planner.models.descriptions.transformer import Transformer

DEVICE = Device(1000, 100, Calibration())
LINKS = Links(inside=50, is_mesh=False, domain=4, shard=Ring(0, 1))
SHAPE = {"layers": 2, "hidden": 8, "heads": 4, "vocabulary": 200}
SHARDED = {"data": 4, "sharding": "parameters"}


@pytest.mark.parametrize(
    ("fields", "per_parameter"),
    [
        ({"adapter": Adapter(rank=2)}, 2),
        ({}, 4),
        ({"data": 4}, 4 + 4),
        (SHARDED, 4 / 4),
        (SHARDED | {"fsdp_version": 1}, 16 / 4),
        (SHARDED | {"framework": "deepspeed"}, 16 / 4),
        ({"frozen_encoder": 50.0}, 0),
        ({"framework": "other", "loss": "full"}, 0),
    ],
)
def test_bytes_of_the_encoder(fields, per_parameter):
    layout = layout_of(**{"framework": "transformers"} | fields)
    models = [Transformer(**SHAPE, vision_encoder=size) for size in (None, 1000)]
    text, both = (sum(model_costs(each, 1, layout, DEVICE, LINKS).peak) for each in models)
    assert both - text == pytest.approx(per_parameter * 1000)


@pytest.mark.parametrize(
    ("name", "parameters"),
    [
        ("google/gemma-3-4b-it", 423e6),
        ("gemma-3-1b", None),
        ("gemma-4-31b", 576e6),
        ("Qwen/Qwen3-VL-4B-Instruct", 415e6),
        ("qwen3.5-9b", 447e6),
        ("qwen3-8b", None),
        ("llama-4-scout", 872e6),
    ],
)
def test_the_catalog_knows_the_encoders(name, parameters):
    assert Transformer.named(name).vision_encoder == parameters


def test_a_configuration_has_an_encoder_only_with_its_section():
    text = {"model_type": "gemma3_text", "num_hidden_layers": 2, "hidden_size": 8}
    text |= {"num_attention_heads": 4, "intermediate_size": 12, "vocab_size": 200}
    assert "vision_encoder" not in read_hf_config(text)[0]

    fields, _ = read_hf_config({"text_config": text, "vision_config": {"patch_size": 14}})
    assert fields["vision_encoder"] == 423e6


def test_a_plan_for_gemma_leaves_memory_for_its_encoder():
    job = {"sequence": 2048, "global_batch": 16, "adapter": {"rank": 16}}
    data = {"problem": "heterogeneous_training", "cluster": "RTX-4090:1", "job": job}
    loaded = pl.load(data | {"model": "gemma-3-4b"})
    text_only = pl.load(data | {"model": {"base": "gemma-3-4b", "vision_encoder": 0}})

    overfull = pl.evaluate(loaded, pl.solve(text_only).plan)
    assert overfull.metrics["peak_memory"] > loaded.view.memory_limit(0, 1)
    assert pl.solve(loaded).metrics["peak_memory"] <= loaded.view.memory_limit(0, 1)
