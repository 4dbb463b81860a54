"""Writes a TorchTitan adapter that loads the weights which its Qwen3 class does not expect.

An *adapter* maps the names in a published Hugging Face checkpoint to TorchTitan's own. Some other
models are built with Qwen3's class, and may have further weights, such as biases or shared experts.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from planner.formats.frameworks.torchtitan.attention import Snippet
from planner.formats.frameworks.torchtitan.family import QWEN, family_of, settings_of

if TYPE_CHECKING:
    from planner.models.descriptions.transformer import Transformer


def _extra_weight_names(model: "Transformer") -> dict[str, str]:
    """Return TorchTitan's name for each weight that Qwen3 lacks, by its published name."""
    settings = settings_of(model)
    router = settings.router
    matrices = {"gate_proj": "w1", "up_proj": "w3", "down_proj": "w2"}
    names = {}

    if settings.qkv_bias:
        for letter in "qkv":
            names[f"self_attn.{letter}_proj.bias"] = f"attention.qkv_linear.w{letter}.bias"
    if settings.attention_output_bias:
        names["self_attn.o_proj.bias"] = "attention.wo.bias"
    if settings.feed_forward_bias:
        for published, matrix in matrices.items():
            names[f"mlp.{published}.bias"] = f"feed_forward.{matrix}.bias"

    if model.shared_feed_forward:
        shared = "mlp.shared_expert" if router.shared_gate else "mlp.shared_experts"
        for published, matrix in matrices.items():
            names[f"{shared}.{published}.weight"] = f"feed_forward.shared_experts.{matrix}.weight"
    if router.shared_gate:
        names["mlp.shared_expert_gate.weight"] = "feed_forward.shared_experts.gate.weight"
    if router.bias:
        names["mlp.gate.bias"] = "feed_forward.router.gate.bias"
    if router.expert_bias:
        names["mlp.gate.e_score_correction_bias"] = "feed_forward.expert_bias_E"
    return names


def checkpoint_adapter(model: "Transformer") -> Iterator[Snippet]:
    """Yield a class that loads the extra weights, if another model is built with Qwen3's class."""
    if not model.settings or family_of(model) is not QWEN:
        return
    names = _extra_weight_names(model)
    if not names:
        return

    name_lines = "".join(f'        "{published}": "{name}",\n' for published, name in names.items())
    text = f"""\
class Adapter(Qwen3Model.state_dict_adapter_cls):
    # Qwen3 lacks these weights, and its adapter would skip them in a Hugging Face checkpoint.
    NAMES = {{
{name_lines}\
    }}

    def __init__(self, model_config, hf_assets_path):
        super().__init__(model_config, hf_assets_path)
        for published, own in self.NAMES.items():
            self.from_hf_map["model.layers.{{}}." + published] = "layers.{{}}." + own


Qwen3Model.state_dict_adapter_cls = Adapter
"""
    yield Snippet(imports=[], text=text)
