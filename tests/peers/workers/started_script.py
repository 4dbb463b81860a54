"""A script's launcher and training program check its arguments, up to the loading of the model.

Each file holds the `words` and the `environment` of a command, its `folder`, and the `gpus` of a
node. The real launcher decides the processes. The first of them is then played on a CPU, in a
process group that does not communicate, and with a tiny model in place of the named one.
"""

import copy
import importlib
import json
import os
import runpy
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from unittest.mock import patch

os.environ |= {"HF_HUB_OFFLINE": "1", "AXOLOTL_DO_NOT_TRACK": "1", "DS_ACCELERATOR": "cpu"}

import torch
import transformers
import yaml
from accelerate import DistributedType, PartialState
from reports import report_each
from torch.distributed import run as torchrun
from torch.testing._internal.distributed.fake_pg import FakeStore
from transformers import Trainer, training_args

TINY = transformers.Qwen2Config(
    vocab_size=32, hidden_size=16, intermediate_size=16, num_hidden_layers=1, num_attention_heads=2,
    num_key_value_heads=2, architectures=["Qwen2ForCausalLM"], dtype="bfloat16",
)  # fmt: skip
COMMANDS = {
    "swift": ("swift.cli.main", "cli_main"),
    "llamafactory-cli": ("llamafactory.launcher", "launch"),
    "trl": ("trl.cli", "main"),
    "axolotl": ("axolotl.cli.main", "cli"),
    "accelerate": ("accelerate.commands.accelerate_cli", "main"),
    "torchrun": ("torch.distributed.run", "main"),
}
PRELOADED = {
    "ms-swift": ("swift.arguments.rlhf_args", "swift.cli.main", "swift.trainers.arguments"),
    "LLaMA-Factory": ("llamafactory.hparams", "llamafactory.launcher"),
    "TRL": (
        "deepspeed",
        "trl.cli",
        "trl.scripts.sft",
        "trl.trainer.sft_config",
        "trl.trainer.dpo_config",
    ),
    "Axolotl": ("axolotl.cli.main", "axolotl.utils.config"),
}
"""Modules that are imported once, before the process forks for each command."""


class Started(BaseException):
    """Ends a launcher at the moment when it would start a command."""

    def __init__(self, words, per_node=0, nodes=1):
        self.words, self.per_node, self.nodes = list(map(str, words)), per_node, nodes
        self.environment = dict(os.environ)


def start_process(words, env=None, **_):
    os.environ |= env or {}
    raise Started(words)


def start_ranks(options):
    per_node = torchrun.determine_local_world_size(str(options.nproc_per_node))
    words = ["python", options.training_script, *options.training_script_args]
    raise Started(words, per_node, torchrun.parse_min_max_nnodes(str(options.nnodes))[0])


def launched(words, visible):
    """Follow a command through its launchers, and return the start of the training program."""
    if words[1:3] == ["-m", "torch.distributed.run"]:
        words = ["torchrun", *words[3:]]
    name = Path(words[0]).name
    if name not in COMMANDS:
        return Started([word for word in words if word not in ("-m", "-u")])

    module, function = COMMANDS[name]
    main = getattr(importlib.import_module(module), function)
    stand_ins = {
        "sys.argv": list(words),
        "subprocess.run": start_process,
        "subprocess.Popen": start_process,
        "os.execvpe": lambda _, words, env: start_process(words, env),
        "torch.distributed.run.run": start_ranks,
        "torch.accelerator.device_count": lambda: visible,
        "accelerate.commands.launch.check_cuda_p2p_ib_support": lambda: True,
        "accelerate.commands.launch.is_bf16_available": lambda *_: True,
        "accelerate.utils.launch.is_port_in_use": lambda *_: False,
    }
    if name == "accelerate":
        prefix = "accelerate.commands.launch"
        stand_ins[f"{prefix}.get_torch_accelerator_backend"] = lambda: ("cuda", torch.cuda)
        stand_ins[f"{prefix}.get_distributed_backend"] = lambda _: "nccl"
    if name == "llamafactory-cli":
        stand_ins["llamafactory.extras.misc.get_device_count"] = lambda: visible
        stand_ins["llamafactory.extras.misc.find_available_port"] = lambda: 29500
    try:
        with ExitStack() as stack:
            for target, stand_in in stand_ins.items():
                stack.enter_context(patch(target, stand_in))
            main()
    except Started as started:
        os.environ |= started.environment
        return started if started.per_node else launched(started.words, visible)
    raise AssertionError(f"{name} started nothing")


def pass_for_gpus(started):
    PartialState._reset_state()  # A launcher may have parsed the arguments already.
    if not started.per_node:
        return
    processes = started.per_node * started.nodes
    os.environ |= {"WORLD_SIZE": str(processes), "LOCAL_WORLD_SIZE": str(started.per_node)}
    os.environ |= {"RANK": "0", "LOCAL_RANK": "0"}
    torch.distributed.init_process_group("fake", store=FakeStore(), rank=0, world_size=processes)
    PartialState._prepare_backend = lambda *_: ("gloo", DistributedType.MULTI_GPU)


def trainer_report(arguments):
    """Let Trainer set its back end up, which checks the arguments against each other."""
    arguments.report_to = []
    arguments.eval_strategy = "no"
    arguments.push_to_hub = False
    arguments.use_liger_kernel = False  # Its kernels need a GPU.
    model = transformers.Qwen2ForCausalLM(TINY)

    # Accelerate 1.11 asks for the GPU on which FSDP will receive the first rank's weights.
    with (
        patch("accelerate.utils.dataclasses.is_cuda_available", lambda: True, create=True),
        patch("torch.cuda.current_device", lambda: 0),
    ):
        trainer = Trainer(model, arguments)

    backend = "fsdp" if trainer.is_fsdp_enabled else "ddp"
    offloaded = []
    if trainer.is_fsdp_enabled and arguments.fsdp_plugin_args.get("cpu_offload"):
        offloaded = ["optimizer", "weights"]
    if trainer.is_deepspeed_enabled:
        backend = "deepspeed"
        config = trainer.accelerator.state.deepspeed_plugin.hf_ds_config
        config.trainer_config_finalize(arguments, model, 10)
        offloaded = offloaded_by_deepspeed(config.config)
    replica_batch = arguments.per_device_train_batch_size * arguments.gradient_accumulation_steps
    batch = replica_batch * arguments.world_size
    return {"backend": backend, "batch": batch, "offloaded": offloaded}


def offloaded_by_deepspeed(config):
    """Let DeepSpeed parse its settings of ZeRO."""
    from deepspeed.runtime.zero.config import get_zero_config

    zero = get_zero_config(config)
    # Accelerate looks for this key to replace Trainer's optimizer, which DeepSpeed would refuse.
    assert "optimizer" in config or "cpu_offload" not in config["zero_optimization"]
    sections = {"optimizer": zero.offload_optimizer, "weights": zero.offload_param}
    return [part for part, section in sections.items() if section and section.device != "none"]


def check_swift(entry, words, visible):
    from swift.arguments import RLHFArguments, SftArguments
    from swift.utils import parse_args

    folder = tempfile.mkdtemp()
    TINY.save_pretrained(folder)
    words = [*words, "--output_dir", folder, "--report_to", "none", "--add_version", "false"]
    with (
        patch("swift.model.model_meta.safe_snapshot_download", lambda *_, **__: folder),
        patch("swift.utils.get_device_count", lambda: visible),
        patch("swift.trainers.arguments.TrainArgumentsMixin._init_liger"),
    ):
        arguments, rest = parse_args(RLHFArguments if "rlhf" in entry else SftArguments, words)
    assert not rest, rest
    return trainer_report(arguments.training_args)


def check_factory(entry, words, visible):
    from llamafactory.hparams import parser
    from llamafactory.model.patcher import patch_config

    parser.is_torch_bf16_gpu_available = lambda: True
    parser._check_extra_dependencies = lambda *_: None
    sys.argv = [entry, *words]
    model_arguments, _, arguments, *_ = parser.get_train_args()

    # With a device map, `from_pretrained` puts the whole model on the rank's GPU.
    loading = {}
    patch_config(copy.deepcopy(TINY), None, model_arguments, loading, is_trainable=True)
    return trainer_report(arguments) | {"loads_onto_gpu": "device_map" in loading}


def check_trl(entry, words, visible):
    script = importlib.import_module(f"trl.scripts.{Path(entry).stem}")
    _, arguments, *_, rest = script.make_parser().parse_args_and_config(words, True)
    assert set(rest[::2]) <= {"--nnodes", "--nproc_per_node"}, rest
    return trainer_report(arguments)


def check_trainer(entry, words, visible):
    parser = transformers.HfArgumentParser(transformers.TrainingArguments)
    arguments, _ = parser.parse_args_into_dataclasses(words, return_remaining_strings=True)
    return trainer_report(arguments)


def check_axolotl(entry, words, visible):
    from axolotl.utils.config import prepare_plugins, validate_config
    from axolotl.utils.dict import DictDefault

    config = DictDefault(yaml.safe_load(Path(words[0]).read_text(encoding="utf-8")))
    prepare_plugins(config)
    processes = int(os.environ.get("WORLD_SIZE", "1"))
    gpu = {"bf16": True, "tf32": True, "n_gpu": processes, "compute_capability": "sm_90"}
    config = validate_config(config, gpu, {"torch_version": torch.__version__.split("+")[0]})

    backend = "fsdp" if config.fsdp_config else "ddp"
    offloads = config.fsdp_config and config.fsdp_config.offload_params
    replica_batch = config.micro_batch_size * config.gradient_accumulation_steps
    return {
        "backend": "deepspeed" if config.deepspeed else backend,
        "batch": replica_batch * processes,
        "offloaded": ["optimizer", "weights"] if offloads else [],
    }


def check_own_program(entry, words, visible):
    """Run a program that parses its flags, and leaves Trainer's `arguments`."""
    sys.argv = [entry, *words]
    arguments = runpy.run_path(entry)["arguments"]
    return trainer_report(arguments) | {"recomputes": arguments.gradient_checkpointing}


CHECKS = {
    "own": check_own_program,
    "ms-swift": check_swift,
    "LLaMA-Factory": check_factory,
    "TRL": check_trl,
    "Trainer": check_trainer,
    "Axolotl": check_axolotl,
}


def start(path):
    command = json.loads(path.read_text(encoding="utf-8"))
    os.chdir(command["folder"])
    os.environ |= command["environment"]
    listed = os.environ.get("CUDA_VISIBLE_DEVICES")
    visible = len(listed.split(",")) if listed else command["gpus"]
    torch.cuda.device_count = lambda: visible
    torch.cuda.is_available = lambda: False  # Its check by NVML would use that count.
    training_args.is_torch_bf16_gpu_available = lambda: True
    training_args.is_torch_tf32_available = lambda: True
    os.environ["ACCELERATE_TORCH_DEVICE"] = "cpu"

    started = launched(command["words"], visible)
    assert started.per_node <= min(visible, command["gpus"]), "more processes than GPUs"
    pass_for_gpus(started)
    _, entry, *words = started.words
    report = CHECKS[command["program"]](entry, words, visible)
    return report | {"processes": max(started.per_node, 1) * started.nodes}


programs = {json.loads(Path(name).read_text(encoding="utf-8"))["program"] for name in sys.argv[1:]}
for program in programs:
    for module in PRELOADED.get(program, ()):
        importlib.import_module(module)
report_each(start)
