"""The activations by which a model's own code in `transformers` differs from that of Llama.

A *family* is a set of models with the same code, and `hf_modules.toml` lists what each one saves.
`family_bytes` adds up these tensors for one token of a layer, as in `transformers` 5.27. The
*stream* is the residual stream, which runs from layer to layer.
"""

from collections import Counter

from planner.models.costs.activations.standard import stream_bytes
from planner.models.costs.adapters import adapted
from planner.models.costs.kernels.experts import experts_per_token
from planner.models.costs.setting import Setting
from planner.models.costs.state.weights import MASTER_BYTES
from planner.models.costs.tensors import ACTIVATION_BYTES
from planner.models.costs.widths import Widths
from planner.models.descriptions.hf_modules import family_of


def family_bytes(setting: Setting, widths: Widths) -> float:
    """Return the bytes per token by which a layer differs from one of Llama or Mixtral.

    `hf_modules.toml` has tables for each family of models. They give the further bytes per element
    of some named tensors: `{hidden: 2}` adds 2 bytes for each hidden unit.
    """
    recipe = setting.layout.recipe
    family = family_of(widths.model)
    has_32_bit_stream = stream_bytes(setting) == MASTER_BYTES
    elements = _elements_by_name(setting, widths, has_32_bit_stream=has_32_bit_stream)

    tables = [family["saved"]]
    if recipe.adapter is None:
        tables.append(family["saved_if_trained"])
    if has_32_bit_stream:
        tables.append(family["saved_if_wide"])
    if not recipe.fused_deltanet:
        tables.append(family["saved_by_fallback"])
    saved: float = sum(size * elements[name] for table in tables for name, size in table.items())

    # `norm_inputs` prices all norms in the stream's format, which is too much for 16-bit ones.
    if has_32_bit_stream:
        elements_in_16_bit_norms = elements["narrow_norms"]
        saved -= (MASTER_BYTES - ACTIVATION_BYTES) * elements_in_16_bit_norms
    return saved + ACTIVATION_BYTES * _uncounted_inputs(setting, widths)


def _uncounted_inputs(setting: Setting, widths: Widths) -> int:
    """Return the elements per token that trained matrices save and that no other term counts."""
    recipe = setting.layout.recipe

    # The copies to add of each matrix's input, by the input's name (`source`); 0 if not listed.
    copies = Counter(query_latent=1, key_value_latent=1)
    if recipe.adapter:
        copies["routed"] = experts_per_token(setting, widths)  # The tokens sent to experts.
        copies["recurrent"] = 1  # The output of DeltaNet or Mamba.

    trained = adapted(widths, recipe) if recipe.adapter else widths.projections
    return sum(copies[matrix.source] * matrix.inputs for matrix in trained)


def _elements_by_name(setting: Setting, widths: Widths, *, has_32_bit_stream: bool) -> Counter[str]:
    """Return the elements per token of the tensors that `hf_modules.toml` names; 0 for others."""
    elements = Counter(hidden=widths.hidden, feed_forward=widths.feed_forward)
    elements["recurrent"] = sum(
        matrix.inputs for matrix in widths.projections if matrix.source == "recurrent"
    )

    if setting.layout.recipe.effective_kernels == "eager":
        # Only norms of the residual stream can read 32 bits ("wide"); the others read 16.
        block_norms = widths.norms * widths.hidden
        model_settings = widths.model.settings
        has_post_norms = model_settings is not None and model_settings.norm_placement == "post"
        elements["wide_norms"] = block_norms if has_32_bit_stream and not has_post_norms else 0
        elements["narrow_norms"] = block_norms + widths.further_norms - elements["wide_norms"]

    if attention := widths.attention:
        elements.update(queries=attention.queries, keys=attention.keys_and_values // 2)
        elements.update(values=attention.output, latents=attention.latents)
    if experts := widths.experts:
        per_token = experts_per_token(setting, widths)
        elements.update(routed=per_token * experts.width, dispatched=per_token * experts.token)
        elements["router"] = widths.hidden
    return elements
