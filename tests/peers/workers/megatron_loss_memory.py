"""Writes the peak bytes per logit of Megatron-Core's compiled cross-entropy to a file."""

import sys
from itertools import accumulate
from pathlib import Path

import torch
from megatron.core.ops.loss.fused_cross_entropy import fused_vocab_parallel_cross_entropy
from ranks import run_ranks

TOKENS, VOCABULARY = 512, 16_384


def step():
    logit = torch.ones((), dtype=torch.bfloat16, requires_grad=True)
    targets = torch.randint(VOCABULARY, (TOKENS, 1))
    logits = logit.expand(TOKENS, 1, VOCABULARY).contiguous()
    loss = fused_vocab_parallel_cross_entropy(logits, targets, torch.distributed.group.WORLD)
    del logits  # The model returns only the loss.
    loss.sum().backward()


def measure(path):
    step()  # Compiles.
    with torch.autograd.profiler.profile(profile_memory=True) as profile:
        step()
    events = sorted(profile.kineto_results.events(), key=lambda each: each.start_ns())
    peak = max(accumulate(each.nbytes() for each in events if each.name() == "[memory]"))
    Path(path).write_text(str(peak / TOKENS / VOCABULARY), encoding="utf-8")


run_ranks(measure, 1, sys.argv[1])
