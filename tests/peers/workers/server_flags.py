"""Give lines of flags to vLLM's or SGLang's parser and start-up checks, without a GPU.

Usage: server_flags.py vllm|sglang FILE. FILE holds JSON with `lines` of flags and the adapter of
each of some `requests`; for an expert placement, the model's `experts` and MoE `layers` take their
place. It is overwritten with what the server made of each line.
"""

import argparse
import importlib.abc
import importlib.util
import json
import os
import shlex
import sys
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import MagicMock, patch

GPU_BYTES = 40 * 10**9
CONTEXT_BYTES = 5 * 10**8
"""What the CUDA context of a server is taken to need outside its share."""


class MissingPackages(importlib.abc.MetaPathFinder, importlib.abc.Loader):
    """Mocks for packages that the servers import but these checks never call."""

    def find_spec(self, name, path, target=None):
        if name.split(".")[0] in ("torchvision", "xgrammar", "llguidance"):
            return importlib.util.spec_from_loader(name, self, is_package=True)
        return None

    def create_module(self, spec):
        return MagicMock(__path__=[], __spec__=spec, __name__=spec.name)

    def exec_module(self, module):
        pass


def vllm_checker(requests):
    import vllm.platforms
    from vllm.platforms.cpu import CpuPlatform

    vllm.platforms.current_platform = CpuPlatform()
    from vllm import config
    from vllm.entrypoints.common import cli_args
    from vllm.utils.argparse_utils import FlexibleArgumentParser
    from vllm.v1.worker.ubatch_utils import check_ubatch_thresholds
    from vllm.v1.worker.utils import request_memory

    parser = cli_args.make_arg_parser(FlexibleArgumentParser())
    gpu = SimpleNamespace(total_memory=GPU_BYTES, free_memory=GPU_BYTES, device_="gpu")

    def overlap(args):
        fields = ["enable_dbo", "dbo_decode_token_threshold", "dbo_prefill_token_threshold"]
        fields += ["all2all_backend", "enable_expert_parallel"]
        fields += ["data_parallel_size", "tensor_parallel_size"]
        parallel = config.ParallelConfig(**{name: getattr(args, name) for name in fields})
        # The CPU platform would switch overlap off before the checks that a GPU has to pass.
        with patch.object(CpuPlatform, "check_and_update_config"):
            config.VllmConfig(parallel_config=parallel)
        return [
            next((n for n in range(2**17) if check_ubatch_thresholds(parallel, n, decode)), None)
            for decode in (True, False)
        ]

    def placement(args):
        from vllm.distributed.eplb import initial_placement

        fields = ["enable_eplb", "eplb_config", "enable_expert_parallel", "data_parallel_size"]
        with patch.object(CpuPlatform, "supports_eplb", return_value=True):
            parallel = config.ParallelConfig(**{name: getattr(args, name) for name in fields})
        experts, eplb = requests["experts"], parallel.eplb_config
        parallel.compute_eplb_num_redundant_experts(experts)
        plan = initial_placement.load(initial_placement.resolve(eplb.initial_placement))
        sizes = experts, experts + eplb.num_redundant_experts, args.data_parallel_size
        rows = [plan.row(layer, *sizes).tolist() for layer in requests["layers"]]
        return {"rows": rows, "redundant": eplb.num_redundant_experts, "rebalance": eplb.rebalance}

    def check(words):
        args = parser.parse_args(words)
        cli_args.validate_parsed_serve_args(args)
        if args.enable_eplb:
            return placement(args)
        if args.enable_dbo:
            return {"splits_from": overlap(args)}
        if args.enable_lora:
            lora = config.LoRAConfig(max_loras=args.max_loras, max_cpu_loras=args.max_cpu_loras)
            return {"slots": lora.max_loras, "paths": {m.name: m.path for m in args.lora_modules}}
        gpu.free_memory -= CONTEXT_BYTES
        cache = config.CacheConfig(gpu_memory_utilization=args.gpu_memory_utilization)
        granted = request_memory(gpu, cache)
        if not args.enable_sleep_mode:
            gpu.free_memory -= granted
        return {"name": args.served_model_name[0], "port": args.port, "bytes": granted}

    return check


def sglang_checker(requests):
    import xgrammar

    xgrammar.StructuralTag = dict  # Annotates a pydantic field, so it must be a real type.
    from sglang.srt.arg_groups import lora_hook, validation_hook
    from sglang.srt.lora import mem_pool
    from sglang.srt.server_args import ServerArgs

    parser = argparse.ArgumentParser()
    ServerArgs.add_cli_args(parser)
    parser.set_defaults(moe_a2a_backend="none")  # SGLang fills this in later, with the model.

    def loads(args):
        """Return the adapters that SGLang's pool loads on its second pass over the requests."""
        refs = {ref.lora_name: ref for ref in args.lora_paths}
        pool = MagicMock(
            max_device_loras=args.max_device_loras,
            buffer_id_to_uid=[mem_pool.EMPTY_SLOT] * args.max_device_loras,
            uid_to_buffer_id={},
            eviction_policy=mem_pool.get_eviction_policy(args.device_lora_eviction_policy),
        )
        for names in ([None, *requests], requests):  # `None` is the base model.
            pool.load_lora_weight_to_buffer.reset_mock()
            for name in names:
                mem_pool.LoRAMemoryPool.prepare_lora_batch(pool, {name}, {}, [], refs, None, None)
        return [call.args[0] for call in pool.load_lora_weight_to_buffer.call_args_list]

    def check(words):
        for action in parser._actions:
            if "Deprecated" in type(action).__name__ and set(action.option_strings) & set(words):
                raise ValueError(f"{action.option_strings} is deprecated")
        args = ServerArgs.from_cli_args(parser.parse_args(["--model-path", "dummy", *words]))
        validation_hook.check_two_batch_overlap(args)
        with patch.object(lora_hook, "check_lora_moe_runner_args"):  # It reads the base model.
            lora_hook.check_lora_server_args(args)
        args = lora_hook.resolving_view(args)
        if args.enable_lora:
            return {"loads": loads(args)}
        return {"overlaps": args.enable_two_batch_overlap}

    return check


def main(server, file):
    os.environ.update(HF_HUB_OFFLINE="1", VLLM_NO_USAGE_STATS="1", VLLM_PLUGINS="")
    os.environ.update(VLLM_HOST_IP="127.0.0.1", SGLANG_HOST_IP="127.0.0.1")
    from transformers.utils import is_torchvision_available

    is_torchvision_available()  # Cached, so that transformers does not take the mock for real.
    sys.meta_path.append(MissingPackages())
    given = json.loads(Path(file).read_text())
    check = {"vllm": vllm_checker, "sglang": sglang_checker}[server](given["requests"])
    found = []
    for line in given["lines"]:
        try:
            found.append(check(shlex.split(line)))
        except ValueError as error:
            found.append({"error": str(error)})
    Path(file).write_text(json.dumps(found))


if __name__ == "__main__":
    main(*sys.argv[1:])
