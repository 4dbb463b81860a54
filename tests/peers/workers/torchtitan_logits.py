"""Compares the model of each recipe with that of the config.json beside it in `transformers`.

The weights go through a Hugging Face checkpoint and TorchTitan's own adapter. GPU kernels have
stand-ins in float32: both attention kernels, the grouped product and the delta rule. They get
masks, windows and scales from TorchTitan. If the folder holds a published checkpoint, the two
losses on a text are reported too.
"""

import importlib.util
import json
import os
import re
from types import SimpleNamespace

os.environ["TORCHDYNAMO_DISABLE"] = "1"

import torch
from attn_gym.linear import chunk_gdn
from reference_model import logits_of, random_model, random_tokens
from reports import report_each
from safetensors.torch import load_file
from torch.nn.functional import cross_entropy
from torchtitan.config.parallelism import ParallelismConfig
from torchtitan.models.common import attn_gym
from torchtitan.models.common.attention import FlexInnerAttention, VarlenInnerAttention
from torchtitan.trainer import Trainer  # noqa: F401  (imported once, before the forks)
from transformers import AutoModelForCausalLM, AutoTokenizer


def attend(query, key, value, is_visible, scale):
    """Return the output and the log-sum-exp for tensors of (heads, tokens, width)."""
    key, value = (each.repeat_interleave(len(query) // len(key), 0) for each in (key, value))
    scores = query @ key.mT * (scale or query.shape[-1] ** -0.5)
    scores = scores.masked_fill(~is_visible, -torch.inf)
    return scores.softmax(-1) @ value, scores.logsumexp(-1)


def varlen(self, query, key, value, *, attention_metadata, scale=None, out_transform=None, **_):
    places = torch.arange(len(query))
    documents = torch.bucketize(places, attention_metadata.cu_seq_q, right=True)
    distance = places[:, None] - places
    left, right = (len(query) if side < 0 else side for side in attention_metadata.window_size)
    is_visible = (documents[:, None] == documents) & (distance <= left) & (distance >= -right)
    by_head = (each.transpose(0, 1) for each in (query, key, value))
    output, sums = (each.transpose(0, 1) for each in attend(*by_head, is_visible, scale))
    return out_transform(output, sums) if out_transform else output


def flex(query, key, value, *, block_mask, scale, **_):
    places = torch.arange(query.shape[2])
    is_visible = block_mask.mask_mod(torch.tensor(0), torch.tensor(0), places[:, None], places)
    output, sums = attend(query[0], key[0], value[0], is_visible, scale)
    return output[None], SimpleNamespace(lse=sums[None])


def grouped_product(rows, matrices, offs):
    pieces = rows.tensor_split(offs[:-1].tolist())
    return torch.cat([piece @ matrix for piece, matrix in zip(pieces, matrices, strict=True)])


def delta_rule(*tensors, impl, kernel_options, **options):
    return chunk_gdn(*tensors, impl="reference", **options)


VarlenInnerAttention.forward = varlen
FlexInnerAttention._compiled_flex_attn = flex
torch._grouped_mm = grouped_product
torch.Tensor.bfloat16 = lambda self: self  # The experts cast the operands of that product.
attn_gym.causal_conv1d = None  # Needs CUTLASS; a single document takes PyTorch's convolution.
attn_gym.chunk_gdn = delta_rule
attn_gym.l2norm = lambda x, cu_seqlens: x * torch.rsqrt(x.square().sum(-1, keepdim=True) + 1e-6)

_MIXTRAL = {"block_sparse_moe": "mlp", "w1": "gate_proj", "w2": "down_proj", "w3": "up_proj"}


def converted(checkpoint, wanted, config):
    """Return a checkpoint of a type without an adapter in the layout of the nearest one."""
    weights = {}
    for old, weight in checkpoint.items():
        name = ".".join(_MIXTRAL.get(word, word) for word in old.split("."))
        name = name.replace("model.language_model.", "model.")
        prefix = re.sub(r"\w+(\.weight)?$", "", name)
        if name in wanted:
            weights[name] = weight
        elif name.endswith(("qkv_proj.weight", "gate_up_proj.weight")):
            parts = "qkv" if "qkv" in name else ("gate", "up")
            names = [f"{prefix}{part}_proj.weight" for part in parts]
            weights |= zip(names, weight.split([len(wanted[x]) for x in names]), strict=True)
        elif name.endswith(("experts.gate_up_proj", "experts.down_proj")):
            parts = ("gate", "up") if "gate_up" in name else ("down",)
            for expert, matrix in enumerate(weight):
                names = [f"{prefix}{expert}.{part}_proj.weight" for part in parts]
                weights |= zip(names, matrix.chunk(len(parts)), strict=True)
        elif name.endswith(("in_proj_qkvz.weight", "in_proj_ba.weight")):
            weights |= {prefix + x: y for x, y in delta_net_projections(name, weight, config)}
        else:
            weights[name] = weight
    return with_stacked_experts(weights, wanted)


def delta_net_projections(name, weight, config):
    """Yield the projections of Qwen3.5; Qwen3-Next interleaves them by key head."""
    by_head = weight.unflatten(0, (config.linear_num_key_heads, -1))
    if "in_proj_ba" in name:
        b, a = (each.flatten(0, 1) for each in by_head.chunk(2, 1))
        yield from {"in_proj_b.weight": b, "in_proj_a.weight": a}.items()
        return
    keys = config.linear_key_head_dim
    values = by_head.shape[1] // 2 - keys
    *qkv, z = (each.flatten(0, 1) for each in by_head.split([keys, keys, values, values], 1))
    yield from {"in_proj_qkv.weight": torch.cat(qkv), "in_proj_z.weight": z}.items()


def with_stacked_experts(weights, wanted):
    for name in sorted(wanted.keys() - weights.keys()):
        prefix, _, matrix = name.rpartition(".")
        if prefix.endswith("experts"):
            parts = ("gate", "up") if matrix == "gate_up_proj" else ("down",)
            weights[name] = torch.stack(
                [
                    torch.cat([weights.pop(f"{prefix}.{expert}.{x}_proj.weight") for x in parts])
                    for expert in range(len(wanted[name]))
                ]
            )
    return weights


def load(model, checkpoint, config):
    """Load every weight; return whether the checkpoint's own layout was the adapter's."""
    adapter = model.state_dict_adapter_cls(model.config, None)
    # The trainer reads the names that `to_hf` gives, and silently keeps all other weights.
    wanted = adapter.to_hf(model.state_dict())
    is_unchanged = wanted.keys() == checkpoint.keys()
    if not is_unchanged:
        checkpoint = converted(checkpoint, wanted, config)
    assert wanted.keys() == checkpoint.keys(), sorted(wanted.keys() ^ checkpoint.keys())
    model.load_state_dict(adapter.from_hf(checkpoint), strict=True)
    return is_unchanged


def checkpoint_of(reference, folder):
    if not hasattr(reference, "save_pretrained"):
        return reference.state_dict()
    reference.save_pretrained(folder)
    return load_file(folder / "model.safetensors")


def built(path):
    """Return the recipe and its model, initialised as by the trainer."""
    specification = importlib.util.spec_from_file_location("recipe", path)
    recipe = importlib.util.module_from_spec(specification)
    specification.loader.exec_module(recipe)
    if recipe.PARALLELISM["context_parallel_degree"] > 1:
        # `plan` swaps in attention that needs several ranks.
        config = recipe.model_config(ParallelismConfig(**recipe.PARALLELISM))
    else:
        config = recipe.plan().model
    model = config.build()
    model.init_states()
    return recipe, model.eval()


def forward(model, sample):
    positions = torch.arange(len(sample))
    metadata = model._get_attention_metadata(positions)
    return model(sample, positions=positions, attention_metadata=metadata)


@torch.no_grad()
def report(path):
    folder = path.parent
    recipe, model = built(path)
    if (folder / "text.txt").exists():
        reference = AutoModelForCausalLM.from_pretrained(folder, dtype=torch.float32)
        checkpoint = load_file(folder / "model.safetensors")
        words = AutoTokenizer.from_pretrained(folder)((folder / "text.txt").read_text("utf-8"))
        tokens = torch.tensor([words.input_ids[: recipe.SEQUENCE]])
    else:
        reference = random_model(json.loads((folder / "config.json").read_text()))
        checkpoint = checkpoint_of(reference, folder / "checkpoint")
        tokens = random_tokens(2, recipe.SEQUENCE, reference.config.vocab_size)
    is_unchanged = load(model, checkpoint, reference.config)
    expected = logits_of(reference, tokens)
    found = torch.stack([forward(model, sample) for sample in tokens])
    loss, reference_loss = (
        cross_entropy(logits[:, :-1].mT, tokens[:, 1:]).item() for logits in (found, expected)
    )
    return {
        "difference": (found - expected).abs().max().item(),
        "loss": loss,
        "reference_loss": reference_loss,
        "tokens": tokens.numel(),
        "loads_unchanged": is_unchanged,
    }


# Imported once, before the forks, and after the stand-ins that they bind.
for package in ("deepseek_v3", "gpt_oss", "llama3", "qwen3", "qwen3_5"):
    importlib.import_module(f"torchtitan.models.{package}.flavors")
importlib.import_module("transformers.models.qwen3_moe.modeling_qwen3_moe")
report_each(report)
