"""What Hugging Face's libraries call a model: its checkpoint, attention kernel and LoRA modules."""

import re
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from planner.formats.frameworks.megatron.model import has_sinks

if TYPE_CHECKING:
    from planner.models.descriptions.job import Adapter
    from planner.models.descriptions.transformer import Transformer

_CITATION = ", config.json"
_TABLES = {"embedding": "embed_tokens", "output": "lm_head"}
_FEED_FORWARD = ("gate", "up", "down")
_GPT2 = dict.fromkeys("qkv", "c_attn") | {"o": "attn.c_proj", "up": "c_fc", "down": "mlp.c_proj"}
_GPT2 |= _TABLES | {"embedding": "wte"}
_NEOX = dict.fromkeys("qkv", "query_key_value") | _TABLES | {"embedding": "embed_in"}
_NEOX |= {"o": "dense", "up": "dense_h_to_4h", "down": "dense_4h_to_h"}
_TUNED = {"Llama-2": "chat", "Llama-3|Mi[sx]tral|Qwen2": "Instruct", "gemma": "it"}
"""The word that marks an instruction-tuned checkpoint, by family."""


def checkpoint(model: "Transformer", written: object) -> str | None:
    """Return the repository or folder of a model, from the field `model` as the user wrote it."""
    from planner.models.descriptions.catalog import model_catalog

    given = written if isinstance(written, Mapping) else {"base": written}
    name, source = str(given.get("architecture") or given.get("base")), given.get("source")
    with suppress(ValueError):  # It is not named after a model of the catalog.
        named = model.named(name)
        if named.parameters != model.parameters:
            return None
        if "/" in name:
            return name
        usual = model_catalog()[str(named.name)].get("repository") or _place(named.source)
        return _variant(usual, name) if usual else None
    return _place(source)


def with_checkpoint(model: "Transformer", place: object) -> "Transformer":
    """Return a model whose `source` cites a repository or folder, in the form of the catalog."""
    return model.model_copy(update={"source": f"{place}{_CITATION}"})


def _place(source: object) -> str | None:
    place, is_config, _ = str(source).partition(_CITATION)
    return place if is_config else None


def _variant(repository: str, name: str) -> str | None:
    """Return the sibling of a repository that a name such as `llama-3-8b-instruct` asks for."""
    asked, present = (set(re.findall(r"[a-z]{2,}|\d{4}", x.lower())) for x in (name, repository))
    if asked <= present:
        return repository
    for family, word in _TUNED.items():
        if re.search(family, repository) and asked - present == {word.lower()}:
            return re.sub(r"(-hf|-v[\d.]+)?$", rf"-{word}\1", repository, count=1)
    return None


def is_trainable(repository: str, *, in_nf4: bool) -> bool:
    """Return whether TRL can train a checkpoint, as far as its name tells its number format."""
    # TRL expands FP8 and MXFP4 to 16 bits, but cannot then quantise them again.
    expanded = r"(?i)-(fp8|mxfp4)$|^openai/gpt-oss|^deepseek-ai/deepseek-(v3|r1$)"
    is_packed = re.search(r"(?i)-(awq|gptq|gguf|nvfp4)(-int\d)?$", repository)
    return not (is_packed or (in_nf4 and re.search(expanded, repository)))


def attention_kernel(model: "Transformer") -> str:
    """Return the `attn_implementation` that keeps packed examples apart without a dense mask."""
    if model.full_head_size or model.index_heads:
        return "sdpa"  # No such kernel has heads of 512, or sparse attention.
    # FlashAttention 2 has no sinks, chunks or masks for images.
    needs_flex = has_sinks(model) or model.chunked or has_vision_encoder(model)
    return "flex_attention" if needs_flex else "flash_attention_2"


def has_vision_encoder(model: "Transformer") -> bool:
    """Return whether a model is of the families Gemma 3 and 4, Llama 4 or Ministral 3."""
    settings = model.settings
    return bool(settings and (settings.window_rope_base or settings.query_scaling_after))


def lora_settings(model: "Transformer", adapter: "Adapter") -> dict[str, Any]:
    """Return an adapter by the names of TRL's arguments."""
    trained = [name for table in adapter.also_trained for name in _modules(model, table)]
    return {
        "lora_r": adapter.rank,
        "lora_alpha": 2 * adapter.rank,
        "lora_dropout": adapter.dropout,
        "lora_target_modules": target_modules(model, adapter),
        **({"lora_modules_to_save": trained} if trained else {}),
    }


def target_modules(model: "Transformer", adapter: "Adapter") -> list[str] | str:
    """Return PEFT's `target_modules`: the ends of module names, or a regular expression."""
    names = [name for target in adapter.targets for name in _modules(model, target)]
    names = list(dict.fromkeys(names))
    if has_vision_encoder(model):  # It repeats these names.
        return rf"(?!.*vision).*\.({'|'.join(names)})"
    return names


def _modules(model: "Transformer", target: str) -> list[str]:
    if target == "gate" and not model.gated:
        return []
    has_layer_norm = model.biases or (model.settings and model.settings.norm == "layer")
    if has_layer_norm and not model.gated:
        return [(_GPT2 if model.positions else _NEOX)[target]]
    if target in _TABLES:
        return ["embeddings" if model.blocks and target == "embedding" else _TABLES[target]]
    if model.fused_projections and target not in ("o", "down"):
        return ["gate_up_proj" if target in _FEED_FORWARD else "qkv_proj"]
    if model.query_rank and target == "q":
        return ["q_a_proj", "q_b_proj"]
    if model.key_value_rank and target in ("k", "v"):
        return ["kv_a_proj_with_mqa", "kv_b_proj"]
    router = model.settings and model.settings.router
    is_llama4_or_nemotron = model.blocks or (router and router.weights_input)
    if model.moe_layers and target in _FEED_FORWARD and not is_llama4_or_nemotron:
        # PEFT would extend a bare `up_proj` to the routed experts.
        shared = "shared_expert" if router and router.shared_gate else "shared_experts"
        blocks = {"mlp": model.feed_forward_layers, shared: model.shared_feed_forward}
        return [f"{block}.{target}_proj" for block, is_present in blocks.items() if is_present]
    return [f"{target}_proj"]
