"""What Hugging Face's libraries call a model: its checkpoint, attention kernel and LoRA modules.

A *checkpoint* is the repository or folder with a model's weights. A model records it in its field
`source`, in the form "meta-llama/Llama-2-7b-hf, config.json".
"""

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from planner.formats.frameworks.megatron.model import has_sinks

if TYPE_CHECKING:
    from planner.models.descriptions.job import Adapter
    from planner.models.descriptions.transformer import Transformer

_CITATION = ", config.json"
_TUNED = {"Llama-2": "chat", "Llama-3|Mi[sx]tral|Qwen2": "Instruct", "gemma": "it"}
"""The word that marks an instruction-tuned checkpoint, by a pattern for the family's names."""


def checkpoint(model: "Transformer", written: object) -> str | None:
    """Return the repository or folder of a model, or `None` if none is known.

    `written` is the user's field `model`: a name, or a mapping in which `architecture` or `base`
    may name a model of the planner's catalog.
    """
    from planner.models.descriptions.catalog import model_catalog
    from planner.models.descriptions.transformer import changes_shape

    fields = written if isinstance(written, Mapping) else {"base": written}
    name = str(fields.get("architecture") or fields.get("base"))
    try:
        catalog_model = model.named(name)
    except ValueError:  # The catalog lacks the name.
        return _cited_checkpoint(fields.get("source"))

    if catalog_model.parameters != model.parameters or changes_shape(catalog_model, fields):
        return None  # The user has changed the shape, so the published weights do not fit.
    if "/" in name:  # It is already a repository, such as `Qwen/Qwen3-8B`.
        return name

    entry = model_catalog()[str(catalog_model.name)]
    repository = entry.get("repository") or _cited_checkpoint(catalog_model.source)
    return _variant(repository, name) if repository else None


def with_checkpoint(model: "Transformer", place: object) -> "Transformer":
    """Return a model whose `source` cites a repository or folder, in the form of the catalog."""
    return model.model_copy(update={"source": f"{place}{_CITATION}"})


def _cited_checkpoint(source: object) -> str | None:
    place, is_config, _ = str(source).partition(_CITATION)
    return place if is_config else None


def _variant(repository: str, name: str) -> str | None:
    """Return the sibling of a repository that a name such as `llama-3-8b-instruct` asks for."""
    extra_words = _words(name) - _words(repository)
    if not extra_words:
        return repository

    # Only the instruction-tuned sibling is known. Its word goes before a suffix such as `-hf`:
    # `Llama-2-7b-hf` becomes `Llama-2-7b-chat-hf`.
    for family, word in _TUNED.items():
        if re.search(family, repository) and extra_words == {word.lower()}:
            return re.sub(r"(-hf|-v[\d.]+)?$", rf"-{word}\1", repository, count=1)
    return None


def _words(name: str) -> set[str]:
    """Return a name's words and dates: `Qwen3-4B-Instruct-2507` has qwen, instruct and 2507."""
    return set(re.findall(r"[a-z]{2,}|\d{4}", name.lower()))


def is_trainable(repository: str, *, has_adapter: bool, in_nf4: bool) -> bool:
    """Return whether TRL can train a checkpoint, as far as its name tells its number format.

    `in_nf4` says that the weights are to be quantised to 4 bits on loading, as in QLoRA.
    """
    from planner.models.descriptions.names import has_word

    # Names such as `Qwen2-7B-AWQ` and `Qwen2-7B-GPTQ-Int4` mark weights that cannot be trained.
    if has_word(repository, "awq|gptq|gguf|nvfp4"):
        return False

    # Integers and the formats of bitsandbytes stay frozen, so that only an adapter can learn.
    if has_word(repository, r"bnb|nf4|int[48]|[48]bit|w[48]a\d+") and not has_adapter:
        return False

    # TRL expands FP8 and MXFP4 to 16 bits, but cannot then quantise them again. Such weights have
    # a suffix, as in `Qwen3-8B-FP8`, or belong to gpt-oss, DeepSeek-V3 or DeepSeek-R1.
    expanded = r"(?i)-(fp8|mxfp4)$|^openai/gpt-oss|^deepseek-ai/deepseek-(v3|r1$)"
    return not (in_nf4 and re.search(expanded, repository))


def attention_kernel(model: "Transformer") -> str:
    """Return the `attn_implementation` that keeps packed examples apart without a dense mask."""
    # No such kernel supports the wider heads of Gemma 4's full-attention layers (`full_head_size`),
    # or sparse attention (`index_heads`). These models fall back to SDPA.
    if model.full_head_size or model.index_heads:
        return "sdpa"

    # FlashAttention 2 has no attention sinks, attention in fixed chunks, or masks for images.
    needs_flex = has_sinks(model) or model.chunked or has_vision_encoder(model)
    return "flex_attention" if needs_flex else "flash_attention_2"


def has_vision_encoder(model: "Transformer", checkpoint_names: str = "") -> bool:
    """Return whether a model is of the families Gemma 3 and 4, Llama 4, Ministral 3 or Qwen-VL.

    Qwen-VL has the settings of a text model, so only its name tells.
    """
    # This matches `Qwen2.5-VL-7B` and `qwenvl`, but not `vllm`.
    if re.search(r"(?i)(?<![a-z])(qwen)?vl(?![a-z])", checkpoint_names):
        return True

    settings = model.settings
    if settings is None:
        return False

    # Gemma has a separate RoPE base for sliding-window layers. So has OLMo 3, a text model, but it
    # lacks Gemma's sandwich norms. Llama 4 and Ministral 3 scale their queries in long sequences.
    is_gemma = settings.window_rope_base and settings.norm_placement == "sandwich"
    return bool(is_gemma or settings.query_scaling_after)


def lora_settings(
    model: "Transformer", adapter: "Adapter", checkpoint_names: str = ""
) -> dict[str, Any]:
    """Return TRL's arguments for a LoRA adapter."""
    from planner.models.descriptions.hf_modules import family_of

    # Some modules are trained in full. Each is given by the last part of its path, such as
    # `embed_tokens` for `model.embed_tokens`.
    embedding = family_of(model)["embedding"].rpartition(".")[2]
    module_of = {"embedding": embedding, "output": "lm_head"}
    trained_modules = [module_of[layer] for layer in adapter.also_trained]
    trained_modules += adapter.modules_to_save

    arguments: dict[str, Any] = {
        "lora_r": adapter.rank,
        "lora_alpha": 2 * adapter.rank,
        "lora_dropout": adapter.dropout,
        "lora_target_modules": target_modules(model, adapter, checkpoint_names),
    }
    if adapter.target_parameters:
        arguments["lora_target_parameters"] = list(adapter.target_parameters)
    if trained_modules:
        arguments["lora_modules_to_save"] = trained_modules
    return arguments


def target_modules(
    model: "Transformer", adapter: "Adapter", checkpoint_names: str = ""
) -> list[str] | str:
    """Return PEFT's `target_modules`: the ends of module names, or a regular expression."""
    from planner.models.costs.adapters import module_names

    # An adapter either names PEFT's modules, or has our short `targets`, such as `q` and `v`.
    names_modules = adapter.named_targets is not None
    names = module_names(model, adapter) if names_modules else _dense_names(model, adapter)
    if isinstance(names, str):
        return names

    # A vision encoder has modules of the same names, which only a regular expression can exclude.
    # It matches `layers.0.self_attn.q_proj`, for example, but not `vision_tower.layers.0.q_proj`.
    if names and has_vision_encoder(model, checkpoint_names):
        return rf"(?!.*vision|.*visual).*\.({'|'.join(names)})"
    return list(names)


def _dense_names(model: "Transformer", adapter: "Adapter") -> tuple[str, ...]:
    """Return the shortest names that select the `targets`, but no other matrix or expert."""
    from planner.models.costs.widths import widths_of

    # Collect the matrices of all kinds of layer. Each has a module `path`, such as `mlp.up_proj`,
    # and the short `targets` that select it.
    matrices = [matrix for kind in widths_of(model).kinds for matrix in kind.projections]
    target_paths: list[str] = []
    for target in adapter.targets:
        target_paths += [matrix.path for matrix in matrices if target in matrix.targets]

    # A bare name is ambiguous if it occurs in the path of another matrix. PEFT would also extend a
    # bare `gate_proj` or `up_proj` to the `gate_up_proj` of routed experts.
    other_paths = " ".join(matrix.path for matrix in matrices if matrix.path not in target_paths)
    ambiguous = re.split("[ .]", other_paths.replace("gate_up_proj", "gate_proj up_proj"))

    names = []
    for path in target_paths:
        block, name = path.split(".")[-2:]
        names.append(f"{block}.{name}" if name in ambiguous else name)
    return tuple(dict.fromkeys(names))
