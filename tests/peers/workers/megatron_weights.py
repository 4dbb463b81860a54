"""Renames and reorders the weights of a `transformers` model to those of Megatron-Core.

Only names, transpositions, concatenations and the order of rows change, as in a checkpoint
converter. A weight that is not known here raises an error.
"""

import re

import torch

_NAMES = {
    r"^\w+\.(embed_tokens|embeddings|embed_in|wte)\.": "embedding.word_embeddings.",
    r"^\w+\.wpe\.": "embedding.position_embeddings.",
    r"^\w+\.(norm|norm_f|ln_f|final_layer_norm)\.": "decoder.final_layernorm.",
    r"^lm_head\.": "output_layer.",
    r"^\w+\.(layers|h)\.": "decoder.layers.",
    r"\.feed_forward\.": ".mlp.",
    r"\.ln_1\.": ".input_layernorm.",
    r"\.(ln_2|post_attention_layernorm)\.": ".pre_mlp_layernorm.",
    r"\.(self_attn|attn|attention|linear_attn)\.": ".self_attention.",
    r"\.(o_proj|dense|(?<=attention\.)c_proj)\.": ".linear_proj.",
    r"\.(c_attn|qkv_proj)\.": ".linear_qkv.",
    r"\.(c_fc|gate_up_proj|dense_h_to_4h)": ".linear_fc1",
    r"\.(c_proj|down_proj|dense_4h_to_h)": ".linear_fc2",
    r"(linear_fc\d)_bias$": r"\1.bias",
    r"(linear_fc\d)$": r"\1.weight",
    r"\.mixer\.conv1d\.": ".mixer.conv1d_",
    r"\.sinks$": ".core_attention.softmax_offset",
    r"\.indexer\.(wq_b|wk|weights_proj)\.": r".indexer.linear_\1.",
    r"\.indexer\.": ".core_attention.indexer.",
    r"attention\.(q|k)_norm\.": r"attention.\1_layernorm.",
    r"attention\.norm\.": "attention.out_norm.",
    r"\.(q|kv)_a_layernorm\.": r".\1_layernorm.",
    r"\.(q|kv)_a_proj(_with_mqa)?\.": r".linear_\1_down_proj.",
    r"\.(q|kv)_b_proj\.": r".linear_\1_up_proj.",
    r"\.gate\.e_score_correction_bias$": ".router.expert_bias",
    r"\.mlp\.gate\.": ".mlp.router.",
    r"\.shared_expert\.": ".shared_experts.",
    r"\.shared_expert_gate\.weight$": ".shared_experts.gate_weight",
}

_FUSED_NORMS = {
    "input_layernorm": ("self_attention.linear_qkv", "self_attention.in_proj", "mixer.in_proj"),
    "pre_mlp_layernorm": ("mlp.linear_fc1",),
    "q_layernorm": ("linear_q_up_proj",),
    "kv_layernorm": ("linear_kv_up_proj",),
}
"""The matrices that Transformer Engine may fuse a norm with."""


def converted(reference):
    """Return the whole weights of a `transformers` model by Megatron's names."""
    config, weights = reference.config, {}
    for name, weight in reference.state_dict().items():
        if config.model_type == "gpt2" and re.search(r"\.c_\w+\.weight$", name):
            weight = weight.T  # GPT-2 multiplies from the other side.
        if config.model_type == "arcee":
            name = name.replace("up_proj", "linear_fc1")
        if config.model_type == "nemotron_h":
            name = _of_single_block(name, config)
        for pattern, replacement in _NAMES.items():
            name = re.sub(pattern, replacement, name)
        weights[name] = weight
    for name in list(weights):
        if name in weights:
            _join(name, weights, config)
    for name in [name for name in weights if ".experts." in name]:
        for expert, weight in enumerate(_by_expert(name, weights.pop(name), config)):
            weights[name.replace(".experts.", f".experts.local_experts.{expert}.")] = weight
    return weights


def _of_single_block(name, config):
    """Nemotron-H calls each kind of block `mixer`; return the name that other models have."""
    if not (found := re.match(r"(model\.layers\.(\d+))\.(norm|mixer)\.(.*)", name)):
        return name
    layer, number, part, rest = found.groups()
    kind = config.layers_block_type[int(number)]
    if kind in ("mlp", "moe"):
        names = {"norm": "pre_mlp_layernorm", "mixer": "mlp"}
    else:
        names = {
            "norm": "input_layernorm",
            "mixer": "attn" if kind == "full_attention" else "mixer",
        }
    return f"{layer}.{names[part]}.{rest.replace('up_proj', 'linear_fc1')}"


def _join(name, weights, config):
    """Replace the matrices that Megatron holds as one, if `name` is the first of them."""

    def taken(old, *parts):
        return [weights.pop(name.replace(old, part)) for part in parts]

    if ".gate_proj." in name:
        weights[name.replace("gate_proj", "linear_fc1")] = torch.cat(
            taken("gate_proj", "gate_proj", "up_proj")
        )
    elif ".linear_qkv." in name:
        heads = config.num_attention_heads
        groups = getattr(config, "num_key_value_heads", heads)
        size = len(weights[name]) // (heads + 2 * groups)
        parts = weights[name].split([heads * size, groups * size, groups * size])
        weights[name] = _by_group(parts, groups)
    elif ".query_key_value." in name:  # GPT-NeoX has Megatron's order.
        weights[name.replace("query_key_value", "linear_qkv")] = weights.pop(name)
    elif ".k_proj." in name:
        query, *others = taken("k_proj", "q_proj", "k_proj", "v_proj")
        heads, groups = config.num_attention_heads, config.num_key_value_heads
        # With a gate, each head has its query and then its gate.
        by_head = query.unflatten(0, (heads, -1, len(others[0]) // groups))
        parts = [*(part.flatten(0, 1) for part in by_head.unbind(1)), *others]
        weights[name.replace("k_proj", "linear_qkv")] = _by_group(parts, groups)
    elif ".in_proj_qkv." in name:
        parts = taken("qkv", "qkv", "z", "b", "a")
        weights[name.replace("in_proj_qkv", "in_proj")] = torch.cat(parts)
    elif ".in_proj_qkvz." in name:
        groups, key = config.linear_num_key_heads, config.linear_key_head_dim
        values = config.linear_num_value_heads // groups
        value = values * config.linear_value_head_dim
        first, second = (x.unflatten(0, (groups, -1)) for x in taken("qkvz", "qkvz", "ba"))
        parts = [*first.split([key, key, value, value], 1), *second.split(values, 1)]
        weights[name.replace("in_proj_qkvz", "in_proj")] = torch.cat(
            [x.flatten(0, 1) for x in parts]
        )
    elif ".out_norm." in name:
        weights[name] = weights[name] - 1  # The only norm of Qwen3-Next that is not zero-centred.


def _by_group(parts, groups):
    """Return queries, keys and values with the rows of each group of heads together."""
    return torch.cat([part.unflatten(0, (groups, -1)) for part in parts], 1).flatten(0, 1)


def _by_expert(name, stacked, config):
    if config.model_type in ("gpt_oss", "llama4_text") and stacked.ndim == 3:
        stacked = stacked.mT
    if config.model_type == "gpt_oss" and "linear_fc1" in name:
        # Its rows alternate between the gate and the linear half.
        stacked = torch.cat([stacked[:, 0::2], stacked[:, 1::2]], 1)
    return stacked


def load(chunk, weights, groups):
    """Fill every weight of a pipeline chunk with this rank's part; return the names used."""
    used = set()
    for own_name, weight in chunk.state_dict(keep_vars=True).items():
        if own_name.endswith("_extra_state") or weight is None:
            continue
        name = _whole_name(own_name, chunk)
        whole = weights[name]
        if name in ("embedding.word_embeddings.weight", "output_layer.weight"):
            whole = torch.nn.functional.pad(whole, (0, 0, 0, chunk.vocab_size - len(whole)))
        if whole.shape != weight.shape:
            group = groups.expt_tp if ".experts." in name else groups.tp
            halves = 2 if "linear_fc1" in name and chunk.config.gated_linear_unit else 1
            axis = weight.partition_dim
            parts = [half.chunk(group.size(), axis) for half in whole.chunk(halves, axis)]
            whole = torch.cat([part[group.rank()] for part in parts], axis)
        assert whole.shape == weight.shape, name
        weight.data.copy_(whole)
        used.add(name)
    if chunk.share_embeddings_and_output_weights:
        assert weights["output_layer.weight"].equal(weights["embedding.word_embeddings.weight"])
        used.add("output_layer.weight")
    return used


def _whole_name(name, chunk):
    """Return a chunk's name of a weight, with layers and experts counted over the whole model."""
    if found := re.match(r"decoder\.layers\.(\d+)\.", name):
        layer = chunk.decoder.layers[int(found[1])]
        name = f"decoder.layers.{layer.layer_number - 1}.{name[found.end() :]}"
        if found := re.search(r"local_experts\.(\d+)", name):
            expert = layer.mlp.local_expert_indices[int(found[1])]
            name = name.replace(found[0], f"local_experts.{expert}")
    name = name.replace("decoder.final_norm.", "decoder.final_layernorm.")
    for norm, matrices in _FUSED_NORMS.items():
        for matrix in matrices:
            name = name.replace(f"{matrix}.layer_norm_", f"{norm}.")
    return name
