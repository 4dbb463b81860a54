"""torchrun and Megatron-LM check the `words` and the `environment` of the command in each file."""

import json

from megatron_setup import validated
from reports import report_each
from torch.distributed.run import parse_args, parse_min_max_nnodes


def start(path):
    command = json.loads(path.read_text(encoding="utf-8"))
    launcher, *words = command["words"]
    assert launcher == "torchrun"
    options = parse_args(words)
    processes = int(options.nproc_per_node) * parse_min_max_nnodes(options.nnodes)[0]

    words = [options.training_script, *options.training_script_args]
    args, _ = validated(command | {"words": words, "gpus": processes})
    is_divided = args.use_distributed_optimizer or args.data_parallel_size < processes
    backend = "megatron" if is_divided else "ddp"
    return {"processes": processes, "batch": args.global_batch_size, "backend": backend}


report_each(start)
