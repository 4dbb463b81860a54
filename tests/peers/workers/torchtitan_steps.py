"""Trains each recipe with TorchTitan's own trainer, one process per rank, on the CPU.

What exists only for GPUs has stand-ins: the attention kernels, products with a wider result, the
uneven all-to-all and the memory monitor. Nothing is compiled.
"""

# ruff: noqa: E402  (TorchTitan chooses its device when it is imported)

import importlib
import json
import os
import sys
from dataclasses import replace
from unittest.mock import MagicMock

os.environ["TORCHDYNAMO_DISABLE"] = "1"

import torch
from ranks import run_ranks
from reports import report_each
from tokenizers import Tokenizer, models, pre_tokenizers
from torch import distributed
from torch.distributed.fsdp import FSDPModule
from torch.nn.functional import scaled_dot_product_attention

torch._utils._get_available_device_type = lambda: "cpu"

from torchtitan import training_engine
from torchtitan.components.data.text_datasets import DATASETS
from torchtitan.config.loader import ConfigLoader
from torchtitan.models.common.attention import FlexInnerAttention, VarlenInnerAttention
from torchtitan.observability import metrics
from torchtitan.tools import utils
from torchtitan.trainer import Trainer  # noqa: F401  (imported once, before the forks)

STEPS = 4
WORDS = ["<eos>", *"abcdefg"]


def attend(self, q_THK, k_THK, v_THV, *, scale=None, enable_gqa=False, **unused):
    """Take tensors of (tokens, heads, width), under the names that TorchTitan shards."""
    by_head = (each.transpose(0, 1) for each in (q_THK, k_THK, v_THV))
    options = {"is_causal": True, "scale": scale, "enable_gqa": enable_gqa}
    return scaled_dot_product_attention(*by_head, **options).transpose(0, 1)


def all_to_all(outputs, inputs, group):
    """Gloo exchanges pieces of unequal sizes only as one tensor."""
    sizes = [len(piece) for piece in outputs]
    received = torch.cat(outputs)
    sent_sizes = [len(piece) for piece in inputs]
    distributed.all_to_all_single(received, torch.cat(inputs), sizes, sent_sizes, group)
    for piece, values in zip(outputs, received.split(sizes), strict=True):
        piece.copy_(values)


def wide_product(left, right, dtype):
    return left.to(dtype) @ right.to(dtype)


def add_wide_product(addend, left, right, dtype, *, beta=1, alpha=1, out):
    return torch.addmm(addend, left.to(dtype), right.to(dtype), beta=beta, alpha=alpha, out=out)


torch.cpu.empty_cache = lambda: None
torch.cpu.current_device = lambda: 0
# Gloo has no sum with a factor.
FSDPModule.set_gradient_divide_factor = lambda self, factor: None
kernels = torch.library.Library("aten", "IMPL")
kernels.impl("mm.dtype", wide_product, "CPU")
kernels.impl("addmm.dtype_out", add_wide_product, "CPU")
distributed.all_to_all = all_to_all
VarlenInnerAttention.forward = FlexInnerAttention.forward = attend
monitor = MagicMock(device_name="cpu")
monitor.get_peak_stats.return_value = metrics.DeviceMemStats(0, 0, 0, 0, 0, 0)
training_engine.build_device_memory_monitor = lambda: monitor
utils.get_local_device = lambda: torch.device("cpu")


def fill_in(recipe, folder):
    """Set what a recipe leaves to the user: here a text that repeats seven words."""
    folder.mkdir()
    tokenizer = Tokenizer(models.WordLevel({word: at for at, word in enumerate(WORDS)}, "<eos>"))
    tokenizer.pre_tokenizer = pre_tokenizers.Whitespace()
    tokenizer.add_special_tokens(["<eos>"])
    tokenizer.save(str(folder / "tokenizer.json"))
    ends = {"eos_token": "<eos>", "bos_token": "<eos>"}
    (folder / "tokenizer_config.json").write_text(json.dumps(ends))
    line = json.dumps({"text": " ".join(WORDS[1:] * 30)})
    (folder / "text.json").write_text(f"{line}\n" * 200)
    local = DATASETS["c4_test"]
    files = {"data_files": str(folder / "text.json"), "cache_dir": str(folder / "cache")}
    recipe.DATASET = replace(local, source=replace(local.source, load_dataset_kwargs=files))
    recipe.TOKENIZER = str(folder)
    recipe.STEPS = STEPS
    recipe.LEARNING_RATE = 2e-3


def train(path, folder):
    words = ["--module", path.stem, "--config", "plan", "--output-dir", str(folder)]
    config = ConfigLoader().load(words)
    config.metrics.log_freq = 1
    trainer = config.build()
    losses = []
    trainer.metrics_processor.log_async = lambda step, loss, *_, **__: losses.append(float(loss))
    trainer.train()
    if distributed.get_rank() == distributed.get_world_size() - 1:
        found = {"losses": losses, "tokens": trainer.engine.ntokens_seen}
        (folder / "found.json").write_text(json.dumps(found))


def report(path):
    sys.path.insert(0, str(path.parent))
    recipe = importlib.import_module(path.stem)
    folder = path.with_suffix(".run")
    fill_in(recipe, folder)
    ranks = 1
    for name, degree in recipe.PARALLELISM.items():
        ranks *= degree if name.endswith("_degree") and not name.startswith("expert") else 1
    run_ranks(train, ranks, path, folder)
    return json.loads((folder / "found.json").read_text())


if __name__ == "__main__":
    report_each(report)
