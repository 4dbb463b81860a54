"""Trains a small language model on nodes of two CPU ranks with each exported file.

Arguments: `fsdp2` or `megatron-fsdp`, the ranks, and the files. FILE.report gets what rank 0 saw.
The output layer is tied to the embedding, unless the name of the file ends in `_untied`.
"""

import json
import runpy
import sys
from pathlib import Path
from types import SimpleNamespace

import torch
import torch._dynamo  # Optimizers import it; here that happens once for all ranks.
from ranks import run_ranks
from torch import distributed, nn
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves

NODE, STEPS = 2, 3
WIDTH, VOCABULARY, SEQUENCE = 32, 16, 8


class Layer(nn.Module):
    def __init__(self, name):
        super().__init__()
        first, second = (nn.Linear(WIDTH, WIDTH, bias=False) for _ in range(2))
        self.add_module(name, nn.Sequential(first, nn.Tanh(), second))
        self.passes = []

    def forward(self, values):
        self.passes.append(None)
        (block,) = self.children()
        change = block(values)
        self.dtype = change.dtype
        return values + change


class Model(nn.Module):
    """The same on every rank."""

    def __init__(self, is_tied):
        super().__init__()
        torch.manual_seed(0)
        self.embedding = nn.Embedding(VOCABULARY, WIDTH)
        # Megatron-FSDP needs a mesh of its own for parameters under the name `experts`.
        self.layers = nn.Sequential(*map(Layer, ["dense", "dense", "experts", "experts"]))
        self.output = nn.Linear(WIDTH, VOCABULARY, bias=False)
        if is_tied:
            self.embedding.weight = self.output.weight

    def get_input_embeddings(self):
        return self.embedding

    def get_output_embeddings(self):
        return self.output

    def forward(self, tokens):
        return self.output(self.layers(self.embedding(tokens)))


class Traffic(TorchDispatchMode):
    """Counts collectives, and the bytes that their rings send from this rank and from its node."""

    def __init__(self):
        super().__init__()
        self.found = {"calls": 0, "bytes": 0.0, "node_bytes": 0.0}

    def __torch_dispatch__(self, function, types, args=(), kwargs=None):
        if function.namespace == "c10d":
            self._count(function.name(), args)
        return function(*args, **(kwargs or {}))

    def _count(self, name, args):
        group = next(x for x in args if isinstance(x, torch.ScriptObject))
        ranks = distributed.get_process_group_ranks(distributed.ProcessGroup.unbox(group))
        whole = max(sum(x.nbytes for x in tree_leaves(y) if torch.is_tensor(x)) for y in args)
        sent = (2 if "allreduce" in name else 1) * whole * (len(ranks) - 1) / len(ranks)
        members = sum(rank // NODE == distributed.get_rank() // NODE for rank in ranks)
        self.found["calls"] += len(ranks) > 1
        self.found["bytes"] += sent
        if members < len(ranks):
            # One link of a ring leaves the node, whose other ranks are in rings of their own.
            self.found["node_bytes"] += sent * NODE / members


def make_optimizer(model):
    """Unlike Adam, SGD shows gradients that are summed instead of averaged."""
    return torch.optim.SGD(model.parameters(), lr=1.0, momentum=0.5)


def loss_of(model, tokens):
    logits = model(tokens).float()
    return nn.functional.cross_entropy(logits.flatten(0, -2), (tokens.flatten() + 1) % VOCABULARY)


def weights_of(wrapped, model):
    """Return the weights that a forward pass uses, as one vector."""
    seen = []

    def record(module, *_):
        seen.append(module.weight.flatten().clone())

    for module in model.modules():
        if isinstance(module, nn.Linear | nn.Embedding):
            # A module that is a unit of its own is sharded again by a later hook.
            module.register_forward_hook(record, prepend=True)
    with torch.no_grad():
        wrapped(torch.zeros(1, 1, dtype=torch.long))
    return torch.cat(seen).float()


def single_device(batches, is_tied):
    model = Model(is_tied)
    optimizer = make_optimizer(model)
    for tokens in batches:
        loss_of(model, tokens).backward()
        optimizer.step()
        optimizer.zero_grad()
    return weights_of(model, model)


def overflow_one_gradient(module, inputs, output):
    weight = module.weight[0, 0]
    weight.register_hook(lambda gradient: gradient + torch.inf)
    return output + 0 * weight


def train(framework, path):
    script = SimpleNamespace(**runpy.run_path(path))
    is_tied = not Path(path).stem.endswith("_untied")
    model = Model(is_tied)
    classes = {"layer": list(model.layers)}
    if framework == "fsdp2":
        wrapped = script.shard(model, classes)
        optimizer = make_optimizer(wrapped)
    else:
        wrapped, optimizer = script.shard(model, classes, make_optimizer)
    ranks = distributed.get_world_size()
    shape = STEPS, ranks, script.MICROBATCHES, script.MICROBATCH_SIZE, SEQUENCE
    batches = torch.randint(VOCABULARY, shape)
    scaler = torch.amp.GradScaler("cpu", enabled=torch.float16 == script.GATHERED)

    def step(batch):
        for place, tokens in enumerate(batch[distributed.get_rank()], start=1):
            script.set_last_microbatch(wrapped, place == script.MICROBATCHES)
            scaler.scale(loss_of(wrapped, tokens) / script.MICROBATCHES).backward()
        if scaler.is_enabled() and framework == "megatron-fsdp":  # As the file says.
            wrapped.finish_grad_sync()
            scaler.step(optimizer, sync_grad_before_optimizer_step=False)
        else:
            scaler.step(optimizer)
        scaler.update()
        optimizer.zero_grad()

    if scaler.is_enabled():  # Every rank must skip a step in which one shard overflows.
        with model.output.register_forward_hook(overflow_one_gradient, prepend=True):
            step(batches[0])
        model.layers[0].passes.clear()

    for batch in batches:
        with Traffic() as traffic:
            step(batch)
    layer = model.layers[0]
    report = traffic.found | {"passes": len(layer.passes) / STEPS, "dtype": str(layer.dtype)}
    expected = single_device(batches, is_tied)
    error = (weights_of(wrapped, model) - expected).norm()
    distributed.all_reduce(error, distributed.ReduceOp.MAX)
    report["error"] = float(error / (expected - single_device([], is_tied)).norm())
    if distributed.get_rank() == 0:
        Path(f"{path}.report").write_text(json.dumps(report), encoding="utf-8")


def train_each(framework, *paths):
    for path in paths:
        train(framework, path)


if __name__ == "__main__":
    if sys.argv[1] == "megatron-fsdp":
        import megatron_fsdp_cpu  # noqa: F401
    run_ranks(train_each, int(sys.argv[2]), sys.argv[1], *sys.argv[3:])
