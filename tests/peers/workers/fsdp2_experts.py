"""Shards two stacked experts over four ranks with each of the exported scripts that are named."""

import runpy
import sys

import torch
from ranks import run_ranks
from torch import nn


class Experts(nn.Module):
    def __init__(self):
        super().__init__()
        torch.manual_seed(0)
        self.weight = nn.Parameter(torch.randn(2, 6, 8))

    def forward(self, inputs):
        return (self.weight @ inputs).tanh().sum()


def compare(path):
    """Check that a rank holds a quarter of the weight, and that the gradient is plain PyTorch's."""
    plain, model = Experts(), nn.Sequential(Experts())
    model = runpy.run_path(path)["shard"](model, {"block": list(model)})
    inputs = torch.randn(4, 8)
    (sum(map(plain, inputs)) / 4).backward()
    model(inputs[torch.distributed.get_rank()]).backward()

    weight = model[0].weight
    assert weight.to_local().shape == (2, 6, 2)
    torch.testing.assert_close(weight.grad.full_tensor(), plain.weight.grad)


for name in sys.argv[1:]:
    run_ranks(compare, 4, name)
