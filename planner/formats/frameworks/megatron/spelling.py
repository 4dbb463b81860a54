"""Writes a layout as arguments that the user's version of Megatron-LM accepts.

A recommendation is shown as edits to the user's own script or log, whose content is `arguments`.
`spell` starts from the arguments that this project exports for Megatron-LM 0.21. It replaces those
that an older version would reject, and avoids edits that would have no effect.

`arguments.written` holds what the file sets. A log also lists every argument that its version has.
TP and CP are the tensor-parallel and context-parallel degrees.
"""

from collections.abc import Mapping, Sequence

from planner.formats.frameworks.configuration import Change, Setup
from planner.formats.frameworks.megatron.arguments import Arguments
from planner.formats.frameworks.megatron.flags import FLAGS, as_flag, canonical_name
from planner.formats.frameworks.megatron.job import SKIP_MULTICAST, MegatronJob
from planner.formats.frameworks.megatron.job_fields import lacks_transformer_engine
from planner.formats.frameworks.megatron.layout import value_words
from planner.formats.source import whole
from planner.models.costs.layout import Layout

CONNECTIONS = "CUDA_DEVICE_MAX_CONNECTIONS"
"""The environment variable that sets the number of a GPU's work queues."""


def spell(arguments: Arguments, setup: Setup) -> dict[str, str]:
    """Return the flags and variables that run `setup`, in the forms that suit the user's file."""
    layout = setup.layout
    if layout.tensor == 1:
        layout = layout.with_recipe(sequence_parallel=False)
    job = MegatronJob(
        layout, chunks=setup.chunks, model=setup.model, sequence=setup.sequence, pools=setup.pools
    )

    spelling = {}
    for name, value in _adapted_settings(arguments, job, setup).items():
        if not value:
            continue
        text = " ".join(value_words(value))
        if name in arguments.written or not _is_certain_default(arguments, name, text):
            spelling[as_flag(name)] = text

    # Megatron-LM checks the variable only for TP, CP and FSDP; otherwise it may stay as it is.
    if layout.tensor * layout.context > 1 or layout.uses_fsdp:
        spelling[CONNECTIONS] = job.environment()[CONNECTIONS]
    elif CONNECTIONS in arguments.variables:
        spelling[CONNECTIONS] = arguments.variables[CONNECTIONS].value

    if skips_multicast := job.environment().get(SKIP_MULTICAST):
        spelling[SKIP_MULTICAST] = skips_multicast
    return spelling


def quote_for_script(
    arguments: Arguments, name: str, change: Change, _: Mapping[str, str]
) -> Change:
    """Return a change whose `|`, the only separator of pipeline chunks, reaches Megatron-LM."""
    # A new flag belongs beside the number of stages, or else beside a flag that every script has.
    neighbours = canonical_name(name), "pipeline_model_parallel_size", "micro_batch_size"
    place = next(filter(None, map(arguments.written.get, neighbours)), None)
    if place is None or "|" not in (change.new or ""):
        return change

    # Each shell that parses the value removes one pair of quotes. A string around it is one pair.
    if not place.enclosing_quote:
        quotes = "\"'" if place.is_parsed_twice else "'"
    elif place.is_parsed_twice:
        quotes = "'" if place.enclosing_quote == '"' else '"'
    else:
        quotes = ""
    if quotes == "'":
        return change
    return change.model_copy(update={"quotes": quotes, "line": place.line, "file": place.file})


def _is_certain_default(arguments: Arguments, name: str, text: str) -> bool:
    """Return whether the user's version is certain to have this value as an argument's default."""
    if text != FLAGS["defaults"].get(name):
        return False

    # Defaults of 1 and `core_attn` hold in every version. The others differ between versions, so
    # only a log can show that they apply.
    return text in ("1", "core_attn") or name in arguments.logged_names


def _adapted_settings(arguments: Arguments, job: MegatronJob, setup: Setup) -> dict[str, object]:
    """Return the exported arguments of a job, adapted so that the user's file needs few edits.

    An argument with a false value is to be left out.
    """
    layout = job.layout

    # A log shows some arguments even where they have no effect. They need not be removed.
    always_logged = arguments.logged_names.intersection(arguments.written, FLAGS["always_logged"])
    settings: dict[str, object] = {
        name: arguments.written[name].value for name in sorted(always_logged)
    }
    settings |= job.settings()

    simple_pipeline = _simple_pipeline(setup.chunks, layout)
    if simple_pipeline is not None and "pipeline_model_parallel_layout" in settings:
        del settings["pipeline_model_parallel_layout"]
        settings |= simple_pipeline
    settings |= _for_version(arguments, layout)

    # One replica of a dense model has nothing to overlap, so these switches stay as they are.
    if layout.replicas == 1 and not setup.model.moe_layers:
        for name in ("overlap_grad_reduce", "overlap_param_gather"):
            settings[name] = name in arguments.written

    # The padding of the vocabulary stays too, unless a script fixes a size that TP does not divide.
    padded = arguments.written.get("padded_vocab_size")
    if padded is None:
        settings["padded_vocab_size"] = None
    elif arguments.is_from_log or (whole(padded.value) or 0) % layout.tensor == 0:
        settings["padded_vocab_size"] = padded.value
    return settings


def _for_version(arguments: Arguments, layout: Layout) -> dict[str, object]:
    """Return what replaces the exported arguments that the user's installation would reject."""
    recipe = layout.recipe
    settings: dict[str, object] = {}
    for name in (*FLAGS["required"], "no_create_attention_mask_in_dataloader"):
        if not arguments.version_has(name):
            settings[name] = False

    if not arguments.version_has("transformer_impl"):
        # Versions from before Transformer Engine have a switch for FlashAttention.
        settings["use_flash_attn"] = recipe.flash_attention
    elif lacks_transformer_engine(arguments):
        # The file turns Transformer Engine off. It is turned on only if the layout needs it.
        adds_flash = recipe.flash_attention and not arguments.has("use_flash_attn")
        if adds_flash or recipe.overlap_tensor or recipe.cuda_graphs != "none":
            settings["transformer_impl"] = "transformer_engine"
        else:
            settings["moe_permute_fusion"] = False  # A kernel of Transformer Engine.
    return settings


def _simple_pipeline(chunks: Sequence[int], layout: Layout) -> dict[str, int] | None:
    """Return arguments for these layers per chunk that older versions know; `None` if none fit."""
    are_all_equal = len(set(chunks)) == 1
    if are_all_equal and layout.interleave > 1:
        return {"num_layers_per_virtual_pipeline_stage": chunks[0]}
    if are_all_equal:
        return {}

    # Otherwise, only the first and the last stage may differ, and only without interleaving.
    if layout.interleave > 1 or len(set(chunks[1:-1])) > 1:
        return None
    return {
        "decoder_first_pipeline_num_layers": chunks[0],
        "decoder_last_pipeline_num_layers": chunks[-1],
    }
