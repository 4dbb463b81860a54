"""Reports the peak bytes of the loss of each exported recipe, as Inductor compiles it for a CPU.

The output layer is so narrow that only the logits and their gradients count.
"""

import json
import runpy
from itertools import accumulate
from types import SimpleNamespace

import torch
from reports import report_each
from torch.testing._internal.distributed.fake_pg import FakeStore

torch._utils._get_available_device_type = lambda: "cpu"

from torchtitan.components.loss import ChunkedLossWrapper  # noqa: E402
from torchtitan.distributed.parallelism_context import ParallelismContext  # noqa: E402

WIDTH = 2


def step(loss_of, head, labels):
    """As `_non_pp_forward_backward_microbatch` of TorchTitan's `training_engine.py`."""
    output = torch.ones(len(labels), WIDTH, dtype=torch.bfloat16, requires_grad=True)
    if isinstance(loss_of, ChunkedLossWrapper):
        loss_of.set_lm_head(head)
    else:
        output = head(output)

    loss, _ = loss_of(output, labels, torch.tensor(len(labels)))
    del output
    loss.backward()


def report(path):
    command = json.loads(path.read_text(encoding="utf-8"))
    config = runpy.run_path(command["recipe"])["plan"]()
    config.model.local_compile.apply()

    ranks = command["gpus"]
    torch.distributed.init_process_group("fake", store=FakeStore(), rank=0, world_size=ranks)
    world = SimpleNamespace(world_size=ranks, real_pp_group_for_fake_spmd=None)
    context = ParallelismContext.from_config(config.parallelism, world, dump_folder=path.parent)

    vocabulary = config.model.vocab_size // config.parallelism.tensor_parallel_degree
    head = torch.nn.Linear(WIDTH, vocabulary, bias=False, dtype=torch.bfloat16)
    labels = torch.randint(vocabulary, (command["tokens"],))
    loss_of = config.loss.build()
    with context.activate_spmd():
        step(loss_of, head, labels)  # Compiles.
        with torch.autograd.profiler.profile(profile_memory=True) as profile:
            step(loss_of, head, labels)

    events = sorted(profile.kineto_results.events(), key=lambda each: each.start_ns())
    peak = max(accumulate(each.nbytes() for each in events if each.name() == "[memory]"))
    return {"bytes_per_logit": peak / len(labels) / vocabulary}


report_each(report)
