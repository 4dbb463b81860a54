"""The model that Megatron-LM's arguments build, and its division into pipeline chunks."""

import re
from typing import Any

from pydantic import ValidationError

from planner.formats.frameworks.configuration import Written
from planner.formats.frameworks.megatron.arguments import FLAGS, Arguments
from planner.formats.frameworks.shell.values import MARK
from planner.models.descriptions import names
from planner.models.descriptions.catalog import model_catalog
from planner.models.descriptions.transformer import Transformer
from planner.models.descriptions.variants import MAX_LAYERS

NOT_IMPORTED = "RoPE, norms and router left in the imported file"
_TOKENIZERS = {"GPT2BPETokenizer": 50257, "Llama2Tokenizer": 32000, "Llama3Tokenizer": 128256}
_MOST_PADDING = 1024
"""Rows that alignment adds to the embedding: up to 128 for each of 8 tensor ranks."""


def read_model(arguments: Arguments) -> Transformer:
    """Return the shape of the model; raises `InputError`."""
    blocks = _hybrid_pattern(arguments).replace("|", "")
    layers = len(blocks) or arguments.number("encoder_num_layers") or arguments.needed("num_layers")
    hidden = arguments.needed("hidden_size")
    fields: dict[str, Any] = {
        "layers": layers,
        "hidden": hidden,
        "heads": arguments.needed("num_attention_heads"),
        "gated": arguments.has("swiglu", "quick_geglu", "geglu", "glu_activation"),
        "tied": not arguments.has("untie_embeddings_and_output_weights"),
        "attention_gate": arguments.has("attention_output_gate"),
        "blocks": blocks,
    }
    variant = arguments.choice("experimental_attention_variant", ("dsa", "gdn", "gated_delta_net"))
    parts = {
        "dense": True,
        "experts": arguments.number("num_experts") > 1,
        "latent": arguments.has("multi_latent_attention", "multi_head_latent_attention"),
        "dsa": variant == "dsa",
        "gdn": variant not in (None, "dsa"),
        "mamba": "M" in blocks,
    }
    for part in filter(parts.get, parts):
        fields |= {field: arguments.number(name) for field, name in FLAGS["model"][part].items()}
    is_grouped = arguments.has("group_query_attention") or "num_query_groups" in arguments.defined
    if is_grouped and not parts["latent"]:
        fields["key_value_heads"] = arguments.number("num_query_groups")
    elif arguments.number("num_query_groups") not in (1, fields["heads"]):
        arguments.remark("assumed", "--num-query-groups is ignored without --group-query-attention")
    if arguments.has("swiglu") and not fields["feed_forward"]:
        # As many parameters as two matrices of 4 x hidden, rounded down to a multiple of 64.
        fields["feed_forward"] = 8 * hidden // 3 // 64 * 64
    if parts["mamba"] and not fields["mamba_heads"]:
        fields["mamba_heads"] = 2 * hidden // arguments.needed("mamba_head_dim")
    if parts["experts"] and not blocks:
        fields["dense_layers"] = _dense_layers(arguments, layers)
    if parts["gdn"] and arguments.text("linear_attention_freq") != f"[1]*{layers}":
        fields["full_attention_every"] = arguments.number("linear_attention_freq")
    if window := re.match(r"\(?(\d{1,9})", arguments.text("window_size") or ""):
        fields["window"] = int(window[1]) + 1
        fields["full_attention_every"] = arguments.number("window_attn_skip_freq")
    has_rope = arguments.has("use_rotary_position_embeddings", "no_position_embedding")
    is_learned = not has_rope and arguments.text("position_embedding_type") == "learned_absolute"
    fields["positions"] = is_learned and arguments.number("max_position_embeddings")
    has_biases = not arguments.has("disable_bias_linear")
    fields["biases"] = has_biases and arguments.text("normalization") != "RMSNorm"
    fields["settings"] = {
        "qk_norm": "head" if arguments.has("qk_layernorm") else "none",
        "attention_sinks": arguments.text("softmax_type") == "learnable",
        "feed_forward_bias": has_biases,
        # A launch file written from this shape would build another model, so exports refuse it.
        "unsupported": [NOT_IMPORTED],
    }
    fields = {name: value for name, value in fields.items() if value}
    try:
        return Transformer(**fields, vocabulary=_vocabulary(arguments, fields))
    except ValidationError as error:
        first = error.errors()[0]
        message = " ".join(map(str, ["the model is not supported:", *first["loc"], first["msg"]]))
        arguments.source.stop("import-unsupported", message, "Check its arguments.")


def _vocabulary(arguments: Arguments, fields: dict[str, Any]) -> int:
    """Return the vocabulary, which most scripts leave to a tokenizer file."""
    size, padded = arguments.number("vocab_size"), arguments.number("padded_vocab_size")
    file = arguments.written.get("vocab_file", Written("")).value
    origin = arguments.written.get("tokenizer_type", Written("GPT2BPETokenizer" * bool(file))).value
    is_certain = arguments.rows or "vocab_size" in arguments.defined
    # These tokenizers ignore `--vocab-size`, so a smaller one is probably left over.
    if padded or (size and (is_certain or size >= _TOKENIZERS.get(origin, 0))):
        return size if size and padded - size < _MOST_PADDING else padded
    width = "expert_feed_forward" if "expert_feed_forward" in fields else "feed_forward"
    keys = ("layers", "hidden", "heads", "experts", width)
    sizes: dict[int, str] = {}
    for name, model in model_catalog().items():
        if all(model.get(key) == fields.get(key) for key in keys):
            sizes.setdefault(model["vocabulary"], name)
    tokenizer = arguments.written.get("tokenizer_model", Written("")).value
    if owners := names.matches(re.sub(r"/tokenizer\.\w+$", "", tokenizer), model_catalog()):
        sizes = {model_catalog()[name]["vocabulary"]: name for name in owners}
    elif origin in _TOKENIZERS:
        sizes = {_TOKENIZERS[origin]: origin}
    known = ", ".join(f"{size} as in {name}" for size, name in sizes.items())
    is_own = file and "gpt" not in file.lower() and not MARK.fullmatch(file)
    if len(sizes) != 1 or is_own or size:
        fix = "Give the tokenizer's size with `--define vocab-size=N`" + f": {known}" * bool(known)
        arguments.stop("vocab_size", "depends on the tokenizer's file", f"{fix}.")
    arguments.remark("assumed", f"vocabulary {known}; otherwise give --define vocab-size=N")
    return int(*sizes)


def _hybrid_pattern(arguments: Arguments) -> str:
    pattern = arguments.text("hybrid_layer_pattern") or arguments.text("hybrid_override_pattern")
    if arguments.text("spec") not in (None, "local") and not pattern:
        fix = "If the other arguments describe the layers, give `--define spec=false`."
        arguments.stop("spec", "defines the layers in code", fix, "import-unsupported")
    return pattern or ""


def _repeated(arguments: Arguments, name: str) -> str:
    """Return a pattern such as `E(t*2|)*3L` or `[0]+[1]*3` as a string without repetition."""
    text = (arguments.text(name) or "").replace("[", "(").replace("]", ")").replace(" ", "")
    innermost = re.compile(r"(?:\(([^()*]*)\)|([A-Za-z])(?=\*))(?:\*(\d{1,4}))?")
    while len(text) < MAX_LAYERS and (match := innermost.search(text)):
        repeated = (match[1] or match[2] or "") * int(match[3] or 1)
        text = text[: match.start()] + repeated + text[match.end() :]
    return re.sub("[,+]", "", text)


def _dense_layers(arguments: Arguments, layers: int) -> list[int]:
    name = "moe_layer_freq"
    if "[" not in (arguments.text(name) or ""):
        period = arguments.number(name) or 1
        return [layer for layer in range(layers) if layer % period]
    digits = _repeated(arguments, name)
    if len(digits) != layers or digits.strip("01"):
        arguments.stop(name, f"is not a list of {layers} zeros and ones")
    return [layer for layer, digit in enumerate(digits) if digit == "0"]


def read_chunks(arguments: Arguments, layers: int, stages: int) -> list[int]:
    """Return the layers of each pipeline chunk, in the order of the model."""
    name = "pipeline_model_parallel_layout"
    if "|" in (pattern := _hybrid_pattern(arguments)):
        name, chunks = "hybrid_layer_pattern", [len(each) for each in pattern.split("|")]
    elif arguments.has(name):
        chunks = [each.count("t") for each in _repeated(arguments, name).split("|")]
    else:
        name, chunks = "pipeline_model_parallel_size", _regular_chunks(arguments, layers, stages)
    if sum(chunks) != layers or len(chunks) % stages or min(chunks) < 0:
        what = f"does not divide {layers} layers into the chunks of {stages} stages"
        arguments.stop(name, what, "Correct it: Megatron-LM rejects it too.", "import-syntax")
    return chunks


def _regular_chunks(arguments: Arguments, layers: int, stages: int) -> list[int]:
    embedding = arguments.has("account_for_embedding_in_pipeline_split")
    loss = arguments.has("account_for_loss_in_pipeline_split")
    first = arguments.number("decoder_first_pipeline_num_layers")
    last = arguments.number("decoder_last_pipeline_num_layers")
    per_chunk = arguments.number("num_layers_per_virtual_pipeline_stage")
    interleave = arguments.number("num_virtual_stages_per_pipeline_rank") or 1
    if stages == 1 or stages * interleave > layers + 2:
        return [layers]
    middle = (layers + embedding + loss - first - last) // (stages - bool(first) - bool(last) or 1)
    if per_chunk:
        interleave = max(middle // per_chunk, 1)
    counts = [first or middle, *[middle] * (stages - 2), last or middle]
    chunks = [per_chunk or count // interleave for count in counts] * interleave
    chunks[0] -= embedding
    chunks[-1] -= loss
    return chunks
