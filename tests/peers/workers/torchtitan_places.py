"""One rank that torchrun has started, in place of `torchtitan.train`.

Like that program, it loads the recipe and then builds TorchTitan's device mesh, here over gloo.
"""

import sys

from places import members, write_report
from torch import distributed
from torchtitan.config.loader import ConfigLoader
from torchtitan.distributed import ParallelismContext, parallelism_context

parallelism_context.device_type = "cpu"


def main():
    degrees = ConfigLoader().load(sys.argv[1:]).parallelism
    distributed.init_process_group("gloo")
    context = ParallelismContext(
        dp_replicate=degrees.data_parallel_replicate_degree,
        dp_shard=degrees.data_parallel_shard_degree,
        cp=degrees.context_parallel_degree,
        tp=degrees.tensor_parallel_degree,
        pp=degrees.pipeline_parallel_degree,
        ep=degrees.expert_parallel_degree,
        world_size=distributed.get_world_size(),
        enable_sequence_parallel=degrees.enable_sequence_parallel,
    )
    context.build_mesh()

    axes = {"data": "dp", "pipeline": "pp"}
    write_report({kind: members(context.get_mesh(x).get_group()) for kind, x in axes.items()})
    distributed.destroy_process_group()


if __name__ == "__main__":
    main()
