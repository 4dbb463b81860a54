"""The model that Megatron-LM's arguments build, and its division into pipeline chunks.

    --num-layers 8 --hidden-size 4096 --num-attention-heads 32 --swiglu --vocab-size 32000
    --pipeline-model-parallel-size 2 --pipeline-model-parallel-layout "Et*5|t*3,L"

`read_model` turns the first line into a `Transformer`, and `read_chunks` the second into [5, 3]. A
chunk is a run of consecutive layers on one stage; with interleaving, a stage has several.
"""

import re
from contextlib import suppress
from typing import Any

from pydantic import ValidationError

from planner.formats.frameworks.configuration import Written
from planner.formats.frameworks.megatron.arguments import Arguments
from planner.formats.frameworks.megatron.flags import FLAGS
from planner.formats.frameworks.shell.values import UNKNOWN_PART
from planner.formats.source import whole
from planner.loading.words import quote
from planner.models.descriptions import names
from planner.models.descriptions.catalog import has_only_experts, model_catalog, model_fields_of
from planner.models.descriptions.transformer import Transformer
from planner.models.descriptions.variants import MAX_LAYERS

NOT_IMPORTED = "RoPE, norms and router left in the imported file"
_TOKENIZERS = {"GPT2BPETokenizer": 50257, "Llama2Tokenizer": 32000, "Llama3Tokenizer": 128256}
"""The usual vocabulary of each `--tokenizer-type`."""
_MOST_PADDING = 1024
"""Rows that alignment adds to the embedding: up to 128 for each of 8 tensor ranks."""


def read_model(arguments: Arguments) -> Transformer:
    """Return the shape of the model; raises `InputError`."""
    # A hybrid model has a letter for the type of each layer, such as `M` for Mamba.
    main_pattern, *prediction_patterns = _hybrid_patterns(arguments)
    blocks = main_pattern.replace("|", "")
    layers = (
        len(blocks)
        or arguments.integer_or_zero("encoder_num_layers")
        or arguments.positive_integer("num_layers")
    )
    hidden = arguments.positive_integer("hidden_size")
    fields: dict[str, Any] = {
        "layers": layers,
        "hidden": hidden,
        "heads": arguments.positive_integer("num_attention_heads"),
        "gated": arguments.has("swiglu", "quick_geglu", "geglu", "glu_activation"),
        "tied": not arguments.has("untie_embeddings_and_output_weights"),
        "attention_gate": arguments.has("attention_output_gate"),
        "blocks": blocks,
    }

    components = _model_components(arguments, blocks)
    for component in components:
        for field, argument in FLAGS["model"][component].items():
            fields[field] = arguments.integer_or_zero(argument)
    fields |= _query_groups(arguments, fields["heads"], is_latent="latent" in components)

    if prediction_patterns:  # Their number overrides `--mtp-num-layers`.
        fields["prediction_layers"] = len(prediction_patterns)
        if prediction_patterns[0] != blocks[-1:]:
            text = f"a prediction layer is priced as the last layer, {quote(blocks[-1:])}"
            arguments.remark("unpriced", text)

    # Megatron-LM derives these two sizes if they are not given.
    if arguments.has("swiglu") and not fields["feed_forward"]:
        # As many parameters as two matrices of 4 x hidden, rounded down to a multiple of 64.
        fields["feed_forward"] = 8 * hidden // 3 // 64 * 64
    if "mamba" in components and not fields["mamba_heads"]:
        fields["mamba_heads"] = 2 * hidden // arguments.positive_integer("mamba_head_dim")

    if "experts" in components and not blocks:
        fields["dense_layers"] = _dense_layers(arguments, layers)
    fields |= _attention_pattern(arguments, layers, has_linear_attention="gdn" in components)
    fields |= _positions_and_settings(arguments, is_latent="latent" in components)

    # A field that is 0, false or empty keeps the default of `Transformer`.
    given = {name: value for name, value in fields.items() if value}
    try:
        return Transformer(**given, vocabulary=_vocabulary(arguments, given))
    except ValidationError as error:
        first = error.errors()[0]
        message = " ".join(map(str, ["the model is not supported:", *first["loc"], first["msg"]]))
        arguments.source.stop("import-unsupported", message, "Check its arguments.")


def replace_model(arguments: Arguments, model: Transformer) -> None:
    """Mark the arguments that a given model replaces as known, and state where its sizes differ."""
    arguments.used.update(FLAGS["shape"].split())
    for component in FLAGS["model"].values():
        arguments.used.update(component.values())

    sizes = {"num_layers": model.layers, "hidden_size": model.hidden, "num_experts": model.experts}
    if not model.moe_layers:
        sizes |= {"num_experts": 1, "ffn_hidden_size": model.effective_feed_forward}
    differing = [
        arguments.shown(name)
        for name, size in sizes.items()
        if whole(_as_written(arguments, name)) not in (None, 0, size)
    ]
    if differing:
        listed = ", ".join(differing)
        arguments.premise(f"the given model is planned, but the file builds another one: {listed}")


def _model_components(arguments: Arguments, blocks: str) -> list[str]:
    """Return the components that the model has, as keys of `FLAGS["model"]`."""
    variant = arguments.choice("experimental_attention_variant", ("dsa", "gdn", "gated_delta_net"))
    is_present = {
        "dense": True,
        "experts": arguments.integer_or_zero("num_experts") > 1,
        "latent": arguments.has("multi_latent_attention", "multi_head_latent_attention"),
        "dsa": variant == "dsa",  # DeepSeek's sparse attention.
        "gdn": variant not in (None, "dsa"),  # Gated DeltaNet, a linear attention.
        "mamba": "M" in blocks,
    }
    return [component for component in is_present if is_present[component]]


def _query_groups(arguments: Arguments, heads: int, *, is_latent: bool) -> dict[str, int]:
    """Return the field for the key-value heads, if the model has grouped-query attention."""
    # A script must turn the switch on. A user who defines the number of groups need not.
    is_grouped = (
        arguments.has("group_query_attention") or "num_query_groups" in arguments.user_defined
    )
    if is_grouped and not is_latent:
        return {"key_value_heads": arguments.integer_or_zero("num_query_groups")}

    if arguments.integer_or_zero("num_query_groups") not in (1, heads):
        arguments.remark("assumed", "--num-query-groups is ignored without --group-query-attention")
    return {}


def _attention_pattern(
    arguments: Arguments, layers: int, *, has_linear_attention: bool
) -> dict[str, Any]:
    """Return the sliding window, and the period of the layers that keep full attention."""
    fields = {}
    # `--linear-attention-freq` is a period, or this list if no layer keeps full attention.
    all_layers_linear = f"[1]*{layers}"
    if has_linear_attention and arguments.text("linear_attention_freq") != all_layers_linear:
        fields["full_attention_every"] = arguments.integer_or_zero("linear_attention_freq")

    # `--window-size 127,0` counts the tokens before and after the query, but not the query itself.
    if tokens_before := re.match(r"\(?(\d{1,9})", arguments.text("window_size") or ""):
        fields["window"] = int(tokens_before[1]) + 1
        fields["full_attention_every"] = arguments.integer_or_zero("window_attn_skip_freq")
    return fields


def _positions_and_settings(arguments: Arguments, *, is_latent: bool) -> dict[str, Any]:
    """Return the fields for learned positions, biases and the other settings that take memory."""
    fields: dict[str, Any] = {}
    # These two switches override `--position-embedding-type`, whose default is learned positions.
    is_overridden = arguments.has("use_rotary_position_embeddings", "no_position_embedding")
    if not is_overridden and arguments.text("position_embedding_type") == "learned_absolute":
        fields["positions"] = arguments.integer_or_zero("max_position_embeddings")

    # The field `biases` means that the norms have them too, which RMSNorm does not.
    has_linear_biases = not arguments.has("disable_bias_linear")
    fields["biases"] = has_linear_biases and arguments.text("normalization") != "RMSNorm"

    # Under latent attention, this argument normalises the latents instead.
    has_qk_norms = arguments.has("qk_layernorm") and not is_latent
    fields["settings"] = {
        "qk_norm": "head" if has_qk_norms else "none",
        "attention_sinks": arguments.text("softmax_type") == "learnable",
        "feed_forward_bias": has_linear_biases,
        "router": {
            "shared_gate": arguments.has("moe_shared_expert_gate"),
            "weights_input": arguments.has("moe_apply_probs_on_input"),
        },
        # The other settings are not read. This entry makes exports refuse the incomplete model.
        "unsupported": [NOT_IMPORTED],
    }
    if arguments.has("quick_geglu"):
        fields["settings"] |= {"activation": "quick_gelu", "activation_clamp": _clamp(arguments)}
    elif arguments.has("squared_relu"):
        fields["settings"]["activation"] = "squared_relu"
    return fields


def _clamp(arguments: Arguments) -> float | None:
    """Return the limit on the inputs of the activation function, if the run has one."""
    name = "activation_func_clamp_value"
    text = arguments.text(name)
    if text is None:
        return None

    with suppress(ValueError):
        if float(text) > 0:
            return float(text)
    arguments.stop(name, "is no positive number")


def _vocabulary(arguments: Arguments, fields: dict[str, Any]) -> int:
    """Return the size of the vocabulary, which most scripts leave to a tokenizer file."""
    size = arguments.integer_or_zero("vocab_size")
    padded_size = arguments.integer_or_zero("padded_vocab_size")
    if padded_size:
        # The padded size is what is built. The plain size is kept if only alignment separates them.
        if size and padded_size - size < _MOST_PADDING:
            return size
        return padded_size

    if size and _is_vocab_size_reliable(arguments, size):
        return size
    return _guessed_vocabulary(arguments, fields, has_unreliable_size=size != 0)


def _guessed_vocabulary(
    arguments: Arguments, fields: dict[str, Any], *, has_unreliable_size: bool
) -> int:
    """Return the only likely size; raises `InputError` if there is none, or any doubt."""
    guesses = _vocabulary_guesses(arguments, fields)
    listed = ", ".join(f"{guess} as in {origin}" for guess, origin in guesses.items())
    suggests_other_size = _has_custom_vocabulary_file(arguments) or has_unreliable_size
    if len(guesses) != 1 or suggests_other_size:
        fix = "Give the tokenizer's size with `--define vocab-size=N`"
        if listed:
            fix += f": {listed}"
        arguments.stop("vocab_size", "depends on the tokenizer's file", f"{fix}.")
    arguments.remark("assumed", f"vocabulary {listed}; otherwise give --define vocab-size=N")
    return next(iter(guesses))


def _is_vocab_size_reliable(arguments: Arguments, size: int) -> bool:
    """Return whether `size`, the value of `--vocab-size`, can be taken for the real size."""
    if arguments.is_from_log or "vocab_size" in arguments.user_defined:
        return True

    # The tokenizers in `_TOKENIZERS` ignore the argument, so a value below their usual size is
    # probably left over from another job.
    return size >= _TOKENIZERS.get(_tokenizer_type(arguments), 0)


def _tokenizer_type(arguments: Arguments) -> str:
    """Return `--tokenizer-type`. Without it, a `--vocab-file` implies GPT-2's tokenizer."""
    default = "GPT2BPETokenizer" if _as_written(arguments, "vocab_file") else ""
    return _as_written(arguments, "tokenizer_type", default)


def _has_custom_vocabulary_file(arguments: Arguments) -> bool:
    """Return whether `--vocab-file` has a known name that is not that of GPT's file."""
    file = _as_written(arguments, "vocab_file")
    if not file or UNKNOWN_PART.fullmatch(file):
        return False
    return "gpt" not in file.lower()


def _as_written(arguments: Arguments, name: str, default: str = "") -> str:
    """Return the text of an argument; unlike `arguments.text`, this accepts an unknown value."""
    return arguments.written.get(name, Written(default)).value


def _vocabulary_guesses(arguments: Arguments, fields: dict[str, Any]) -> dict[int, str]:
    """Return the likely sizes of the vocabulary, each with the model or tokenizer that has it."""
    catalog = model_catalog()

    # The best evidence is a path that names a model, such as `Llama-2-7b/tokenizer.model`.
    tokenizer_path = _as_written(arguments, "tokenizer_model")
    matching = names.matches(re.sub(r"/tokenizer\.\w+$", "", tokenizer_path), catalog)
    if named_models := [name for name in matching if not has_only_experts(name)]:
        return {model_fields_of(name)["vocabulary"]: name for name in named_models}

    tokenizer_type = _tokenizer_type(arguments)
    if tokenizer_type in _TOKENIZERS:
        return {_TOKENIZERS[tokenizer_type]: tokenizer_type}

    # Otherwise, look for models of the same shape.
    width = "expert_feed_forward" if "expert_feed_forward" in fields else "feed_forward"
    shape_keys = ("layers", "hidden", "heads", "experts", width)
    guesses: dict[int, str] = {}
    for name, model in catalog.items():
        if all(model.get(key) == fields.get(key) for key in shape_keys):
            guesses.setdefault(model_fields_of(name)["vocabulary"], name)
    return guesses


def _hybrid_patterns(arguments: Arguments) -> list[str]:
    """Return a hybrid model's letter per layer, and then the letters of each prediction layer.

    `M*|ME/*E` gives `M*|ME` and `*E`, where `|` separates chunks. Other models give one empty text.
    """
    pattern = arguments.text("hybrid_layer_pattern") or arguments.text("hybrid_override_pattern")
    # `--spec` names Python code that builds the layers, which cannot be read from the arguments.
    if arguments.text("spec") not in (None, "local") and not pattern:
        fix = "If the other arguments describe the layers, give `--define spec=false`."
        arguments.stop("spec", "defines the layers in code", fix, "import-unsupported")
    return (pattern or "").split("/")


def _expanded_pattern(arguments: Arguments, name: str) -> str:
    """Return an argument with its repetitions written out.

    `E(t*2|)*2tL` becomes `Ett|tt|tL`, and `[0]+[1]*3` becomes `0111`.
    """
    text = (arguments.text(name) or "").replace("[", "(").replace("]", ")").replace(" ", "")

    # Expand from the inside out. The expression matches a group without inner groups or
    # repetitions, such as `(tt|)` or `(tt|)*2`, or a repeated letter, such as `t*2`.
    innermost = re.compile(r"(?:\(([^()*]*)\)|([A-Za-z])(?=\*))(?:\*(\d{1,4}))?")
    while len(text) < MAX_LAYERS:
        match = innermost.search(text)
        if not match:
            break
        group, letter, count = match.groups("")
        repeated = (group or letter) * int(count or 1)
        text = text[: match.start()] + repeated + text[match.end() :]
    return re.sub("[,+]", "", text)


def _dense_layers(arguments: Arguments, layers: int) -> list[int]:
    """Return the layers without experts. The argument is a period, or a list with 1 for experts."""
    name = "moe_layer_freq"
    if "[" not in (arguments.text(name) or ""):
        period = arguments.integer_or_zero(name) or 1
        return [layer for layer in range(layers) if layer % period != 0]

    digits = _expanded_pattern(arguments, name)
    if len(digits) != layers or digits.strip("01"):
        arguments.stop(name, f"is not a list of {layers} zeros and ones")
    return [layer for layer, digit in enumerate(digits) if digit == "0"]


def read_chunks(arguments: Arguments, layers: int, stages: int) -> list[int]:
    """Return the number of layers in each pipeline chunk, in the order of the model."""
    hybrid_pattern, *_ = _hybrid_patterns(arguments)
    if "|" in hybrid_pattern:
        argument = "hybrid_layer_pattern"
        chunks = [len(letters) for letters in hybrid_pattern.split("|")]
    elif arguments.has("pipeline_model_parallel_layout"):
        # In a layout, `t` is a transformer layer, `E` the embedding and `L` the loss.
        argument = "pipeline_model_parallel_layout"
        layout = _expanded_pattern(arguments, argument)
        chunks = [letters.count("t") for letters in layout.split("|")]
    else:
        argument = "pipeline_model_parallel_size"
        chunks = _regular_chunks(arguments, layers, stages)

    # The chunks must hold all layers, and every stage must get equally many chunks.
    if sum(chunks) != layers or len(chunks) % stages or min(chunks) < 0:
        what = f"does not divide {layers} layers into the chunks of {stages} stages"
        fix = "Correct it: Megatron-LM rejects it too."
        is_cut_off = argument == "pipeline_model_parallel_layout" and len(chunks) == 1
        if is_cut_off and arguments.written[argument].is_parsed_twice:
            fix = "A second shell parses it and takes `|` for a pipe: nest two kinds of quotes."
        arguments.stop(argument, what, fix, "import-syntax")
    return chunks


def _regular_chunks(arguments: Arguments, layers: int, stages: int) -> list[int]:
    """Return the chunks of an even division, in which the first and the last stage may differ.

    Remainders are dropped, so the caller must check that the chunks hold all layers.
    """
    # With these switches, the embedding and the loss each take the place of one layer.
    embedding_slots = 1 if arguments.has("account_for_embedding_in_pipeline_split") else 0
    loss_slots = 1 if arguments.has("account_for_loss_in_pipeline_split") else 0
    first_layers = arguments.integer_or_zero("decoder_first_pipeline_num_layers")
    last_layers = arguments.integer_or_zero("decoder_last_pipeline_num_layers")
    chunk_layers = arguments.integer_or_zero("num_layers_per_virtual_pipeline_stage")
    interleave = arguments.integer_or_zero("num_virtual_stages_per_pipeline_rank") or 1

    if stages == 1:
        return [layers]
    most_chunks = layers + 2  # One per layer, one for the embedding and one for the loss.
    if stages * interleave > most_chunks:
        return [layers]  # The caller rejects a single chunk for several stages.

    # The stages whose layers are not given divide the rest evenly.
    given_stages = [count for count in (first_layers, last_layers) if count]
    remaining_layers = layers + embedding_slots + loss_slots - sum(given_stages)
    even_layers = remaining_layers // max(stages - len(given_stages), 1)
    stage_layers = [even_layers] * stages
    stage_layers[0] = first_layers or even_layers
    stage_layers[-1] = last_layers or even_layers

    # The model passes through all stages `interleave` times, with one chunk per stage and pass. A
    # given number of layers per chunk determines the number of passes.
    if chunk_layers:
        interleave = max(even_layers // chunk_layers, 1)
    chunks_of_pass = [chunk_layers or count // interleave for count in stage_layers]
    chunks = chunks_of_pass * interleave
    chunks[0] -= embedding_slots
    chunks[-1] -= loss_slots
    return chunks
