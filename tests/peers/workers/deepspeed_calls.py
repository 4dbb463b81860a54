"""Counts the collectives of DeepSpeed's ZeRO-3 on two ranks, with each exported file.

FILE.shape describes a model of `transformers`, and FILE.report gets the counts. The model's
matrices and the exported bucket sizes shrink by the same factor, so that the buckets fill alike.
"""

import json
import sys
from pathlib import Path
from unittest.mock import patch

import deepspeed
import torch
from ranks import run_ranks
from transformers import AutoConfig, AutoModelForCausalLM

deepspeed.ops.__compatible_ops__["deepspeed_shm_comm"] = False
SHRINK, HEADS = 64, 8


def small_model(kind, hidden, feed_forward, vocabulary, heads_per_key, layers):
    config = AutoConfig.for_model(
        kind,
        hidden_size=hidden // SHRINK,
        intermediate_size=feed_forward // SHRINK,
        vocab_size=vocabulary // SHRINK,
        num_hidden_layers=layers,
        num_attention_heads=HEADS,
        num_key_value_heads=HEADS // heads_per_key,
        use_cache=False,
    )
    return AutoModelForCausalLM.from_config(config)


def small_settings(path, model):
    settings = json.loads(path.read_text(encoding="utf-8"))
    zero = settings["zero_optimization"]
    for name in zero:
        if name.endswith(("bucket_size", "live_parameters", "reuse_distance")):
            zero[name] //= SHRINK**2

    # As at full size, the vectors stay gathered, and no matrix does.
    vectors = [each.numel() for each in model.parameters() if each.ndim == 1]
    zero["stage3_param_persistence_threshold"] = max(vectors)
    return settings


def spy(name):
    backend = deepspeed.comm.comm.cdb
    return patch.object(backend, name, wraps=getattr(backend, name))


def count(path, model):
    optimizer = torch.optim.AdamW(model.parameters())
    settings = small_settings(path, model)
    engine, *_ = deepspeed.initialize(model=model, optimizer=optimizer, config=settings)
    tokens = torch.zeros(1, 4, dtype=torch.long)

    for _ in range(3):  # Prefetching starts once the order of the modules has been traced.
        with spy("all_gather_into_tensor") as forward:
            loss = engine(tokens, labels=tokens).loss
        with spy("all_gather_into_tensor") as backward, spy("reduce_scatter_tensor") as reductions:
            engine.backward(loss)
        engine.step()

    if torch.distributed.get_rank() == 0:
        spies = {"forward": forward, "backward": backward, "reductions": reductions}
        report = {name: each.call_count for name, each in spies.items()}
        path.with_suffix(".report").write_text(json.dumps(report), encoding="utf-8")


for path in map(Path, sys.argv[1:]):
    shape = json.loads(path.with_suffix(".shape").read_text(encoding="utf-8"))
    run_ranks(count, 2, path, small_model(*shape))
