"""Small checkpoints of each MoE family, in which every value of an expert's tensors is its mark.

A configuration has few layers and a small hidden size. Where SGLang is supported, it has the head
counts and widths of one model of the family, which a server must divide over its ranks. Tensors
have the types of the usual checkpoint, and the names that the engines' loaders expect.
"""

import json
import tempfile
import traceback
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, replace
from itertools import chain
from pathlib import Path

import torch

HIDDEN = 256
LAYERS = 2

FP8 = {"quant_method": "fp8", "activation_scheme": "dynamic", "weight_block_size": [128, 128]}


def packed(format, kind):
    """Return the `quantization_config` of routed experts with 4 bits, in groups of 32."""
    weights = {"num_bits": 4, "type": kind, "group_size": 32, "strategy": "group"}
    group = {"targets": ["Linear"], "weights": weights | {"symmetric": True}, "format": format}
    others = ["self_attn", "shared_experts", r"mlp\.(gate|up|gate_up|down)_proj", "lm_head"]
    return {
        "quant_method": "compressed-tensors",
        "quantization_status": "compressed",
        "format": format,
        "config_groups": {"group_0": group},
        "ignore": [f"re:.*{name}.*" for name in (*others, "vision_tower", "mm_projector")],
    }


def in_8_bits(kind, weights, activations):
    """Return the `quantization_config` of 8-bit weights and activations with these scales."""
    numbers = {"num_bits": 8, "type": kind, "symmetric": True}
    group = {
        "targets": ["Linear"],
        "weights": numbers | weights,
        "input_activations": numbers | activations,
    }
    return packed(f"{kind}-quantized", kind) | {"config_groups": {"group_0": group}}


PER_ROW = {"strategy": "channel"}, {"strategy": "token", "dynamic": True}
PER_TENSOR = {"strategy": "tensor"}, {"strategy": "tensor", "dynamic": False}
PER_BLOCK = (
    {"strategy": "block", "block_structure": [128, 128]},
    {"strategy": "group", "group_size": 128, "dynamic": True},
)


CONVERSIONS = {
    "NVFP4": {
        "quant_method": "modelopt",
        "quant_algo": "NVFP4",
        "group_size": 16,
        "ignore": ["lm_head", "*self_attn*"],
    },
    "AWQ": {"quant_method": "awq", "bits": 4, "group_size": 128, "zero_point": True},
    "GPTQ": {"quant_method": "gptq", "bits": 4, "group_size": 128, "sym": True, "desc_act": False},
    "INT4": packed("pack-quantized", "int"),
    "W8A8": in_8_bits("int", *PER_ROW),
    "FP8-dynamic": in_8_bits("float", *PER_ROW),
    "FP8-block": in_8_bits("float", *PER_BLOCK),
    "FP8-tensor": in_8_bits("float", *PER_TENSOR),
    "FP8-ModelOpt": {"quant_method": "modelopt", "quant_algo": "FP8", "ignore": ["lm_head"]},
    "W4A8": {"quant_method": "w4afp8"},
    "W4A8-experts": {"quant_method": "w4afp8", "ignore": ["re:.*self_attn.*"]},
}
"""The `quantization_config` of checkpoints that were quantised after their release."""

PRECISIONS = {
    "BF16": {"weight": (1, 1, torch.bfloat16)},
    "FP8": {"weight": (1, 1, torch.float8_e4m3fn), "weight_scale_inv": (128, 128, torch.float32)},
    "FP4": {"weight": (1, 2, torch.int8), "scale": (1, 32, torch.float8_e8m0fnu)},
    "INT4": {"weight_packed": (1, 8, torch.int32), "weight_scale": (1, 32, torch.bfloat16)},
    "MXFP4": {"weight_packed": (1, 2, torch.uint8), "weight_scale": (1, 32, torch.uint8)},
    "NVFP4": {"weight": (1, 2, torch.uint8), "weight_scale": (1, 16, torch.float8_e4m3fn)},
    "AWQ": {"qweight": (8, 1, torch.int32), "scales": (1, 128, torch.bfloat16)},
    "W8A8": {"weight": (1, 1, torch.int8), "weight_scale": (1, 2**20, torch.float32)},
}
"""The tensors of one matrix: the rows and columns that an element stands for, and its type."""


@dataclass(frozen=True)
class Checkpoint:
    """The configuration of a family, and how its checkpoint stores the routed experts."""

    architecture: str
    model_type: str
    text: dict
    """The language model's settings, without the number of experts."""
    experts_key: str
    module: str = "model.layers.{}.mlp.experts"
    matrices: tuple[str, ...] = ("gate_proj", "up_proj", "down_proj")
    precision: str = "BF16"
    stacking: str | None = None
    """For one tensor over all experts: `rows` as in `torch.nn.Linear`, `columns` or `blocks`."""
    vision: dict | None = None

    def save_config(self, folder: Path, experts: int) -> None:
        text = _COMMON | self.text | {self.experts_key: experts}
        config = text
        if self.vision is not None:
            config = {"text_config": text, "vision_config": self.vision, "dtype": "bfloat16"}
        config = config | {"architectures": [self.architecture], "model_type": self.model_type}
        if self.precision == "FP8":
            # The gates of linear attention are narrower than a block, and stay in BF16.
            gates = ["in_proj_a", "in_proj_b", "in_proj_ba"]
            config.setdefault("quantization_config", FP8 | {"modules_to_not_convert": gates})
        (folder / "config.json").write_text(json.dumps(config))

    @property
    def moe_layers(self) -> range:
        layers = self.text.get("num_hidden_layers", LAYERS)
        return range(self.text.get("first_k_dense_replace", 0), layers)

    def tensors(self, experts: int) -> Iterator[tuple[str, torch.Tensor]]:
        """Yield the names and marked tensors of the routed experts."""
        width = self.text.get("moe_intermediate_size") or self.text["intermediate_size"]
        for layer in self.moe_layers:
            found = self._stacked(experts, width) if self.stacking else self._apart(experts, width)
            for name, tensor in found:
                yield f"{self.module.format(layer)}.{name}", tensor

    def _apart(self, experts, width):
        shapes = [(width, HIDDEN), (width, HIDDEN), (HIDDEN, width)]
        for matrix, (rows, columns) in zip(self.matrices, shapes, strict=True):
            for suffix, (row_step, column_step, dtype) in PRECISIONS[self.precision].items():
                shape = rows // row_step, max(1, columns // column_step)
                if self.precision == "AWQ":  # It stores the transposed matrices.
                    shape = shape[::-1]
                for expert, tensor in enumerate(marked(experts, shape, dtype)):
                    yield f"{expert}.{matrix}.{suffix}", tensor

    def _stacked(self, experts, width):
        shapes = {"gate_up_proj": (2 * width, HIDDEN), "down_proj": (HIDDEN, width)}
        for matrix, (rows, columns) in shapes.items():
            if self.stacking == "blocks":
                yield f"{matrix}_blocks", marked(experts, (rows, columns // 32, 16), torch.uint8)
                yield f"{matrix}_scales", marked(experts, (rows, columns // 32), torch.uint8)
                yield f"{matrix}_bias", marked(experts, (rows,), torch.bfloat16)
            else:
                shape = (rows, columns) if self.stacking == "rows" else (columns, rows)
                yield matrix, marked(experts, shape, torch.bfloat16)


def marked(experts, shape, dtype):
    """Return tensors [experts, ...]. Every floating-point type holds powers of two exactly."""
    numbers = torch.arange(experts)
    marks = 2.0**numbers if dtype.is_floating_point else numbers + 1
    return marks.reshape(-1, *[1] * len(shape)).expand(-1, *shape).contiguous().to(dtype)


def expert_in(slot: torch.Tensor) -> int | None:
    """Return the expert whose mark fills a slot, apart from padding; `None` if there is none."""
    values = slot.float()
    values = values[values != 0]
    if not len(values) or values.min() != values.max():
        return None
    return int(values[0].log2() if slot.dtype.is_floating_point else values[0] - 1)


def run_cases(path: Path, run) -> None:
    """Replace each case of a JSON file by the result of `run`, or by the `error` that it raises.

    A case has a `family`, its number of `experts`, and further arguments of `run`. With `in_fp8`,
    a BF16 checkpoint is quantised in blocks. A `conversion` names another of the `CONVERSIONS`,
    and `config` replaces entries of its `config.json`.
    """
    outcomes = {}
    for name, case in json.loads(path.read_text()).items():
        checkpoint = CHECKPOINTS[case.pop("family")]
        if case.pop("in_fp8", False):
            checkpoint = replace(checkpoint, precision="FP8")
        if conversion := case.pop("conversion", None):
            text = checkpoint.text | {"quantization_config": CONVERSIONS[conversion]}
            checkpoint = replace(checkpoint, precision=conversion, text=text)
        checkpoint = replace(checkpoint, text=checkpoint.text | case.pop("config", {}))
        with tempfile.TemporaryDirectory() as folder:
            checkpoint.save_config(Path(folder), case["experts"])
            try:
                outcomes[name] = run(folder, checkpoint, **case)
            except Exception:
                outcomes[name] = {"error": traceback.format_exc()}
    path.write_text(json.dumps(outcomes))


def experts_by_slot(ranks) -> dict:
    """Return the experts [layers, slots] of each tensor that got any mark.

    `ranks` yields the tensors [slots, ...] of each rank, as a mapping by name for each MoE layer.
    """
    found = defaultdict(lambda: defaultdict(list))
    for layers in ranks:
        for layer, tensors in enumerate(layers):
            for name, tensor in tensors.items():
                found[name][layer] += map(expert_in, tensor)
    rows = {name: list(layers.values()) for name, layers in found.items()}
    return {name: each for name, each in rows.items() if set(chain(*each)) != {None}}


_COMMON = {
    "num_hidden_layers": LAYERS,
    "hidden_size": HIDDEN,
    "hidden_act": "silu",
    "max_position_embeddings": 4096,
    "rms_norm_eps": 1e-6,
    "num_experts_per_tok": 2,
    "tie_word_embeddings": False,
    "dtype": "bfloat16",
}


def _attention(heads, key_value_heads, head_size=128):
    keys = "num_attention_heads", "num_key_value_heads", "head_dim"
    return dict(zip(keys, (heads, key_value_heads, head_size), strict=True))


_QWEN = _attention(32, 4) | {
    "moe_intermediate_size": 768,
    "vocab_size": 151936,
    "norm_topk_prob": True,
}
_QWEN_NEXT = _attention(16, 2, 256) | {
    "moe_intermediate_size": 512,
    "shared_expert_intermediate_size": 512,
    "vocab_size": 151936,
    "full_attention_interval": 2,
    "layer_types": ["linear_attention", "full_attention"],
    "linear_num_key_heads": 16,
    "linear_num_value_heads": 32,
}
_MROPE = {"rope_type": "default", "rope_theta": 5e6, "mrope_interleaved": True}
_QWEN_VISION = {
    "depth": 1,
    "num_heads": 16,
    "hidden_size": 1152,
    "intermediate_size": 4304,
    "out_hidden_size": HIDDEN,
    "deepstack_visual_indexes": [],
}
_SHARED_EXPERT = {
    "num_hidden_layers": LAYERS + 1,
    "first_k_dense_replace": 1,
    "moe_layer_freq": 1,
    "n_shared_experts": 1,
    "n_group": 1,
    "topk_group": 1,
    "topk_method": "noaux_tc",
    "scoring_func": "sigmoid",
    "norm_topk_prob": True,
    "routed_scaling_factor": 2.5,
}
_DEEPSEEK = _SHARED_EXPERT | {
    "num_attention_heads": 128,
    "num_key_value_heads": 128,
    "q_lora_rank": 1536,
    "kv_lora_rank": 512,
    "qk_nope_head_dim": 128,
    "qk_rope_head_dim": 64,
    "v_head_dim": 128,
    "intermediate_size": 18432,
    "moe_intermediate_size": 2048,
    "vocab_size": 129280,
}
_INDEXER = {"index_n_heads": 64, "index_head_dim": 128, "index_topk": 2048}
_KIMI = _DEEPSEEK | {"num_attention_heads": 64, "num_key_value_heads": 64, "vocab_size": 163840}
_KIMI_VISION = {"vt_num_hidden_layers": 1, "vt_hidden_size": 1152, "text_hidden_size": HIDDEN}
_INT4 = {"quantization_config": packed("pack-quantized", "int")}
_MIXTRAL_NAMES = {
    "module": "model.layers.{}.block_sparse_moe.experts",
    "matrices": ("w1", "w3", "w2"),
}
_MINIMAX = {"rotary_dim": 64, "scoring_func": "sigmoid", "use_routing_bias": True}
_MINIMAX |= {"use_qk_norm": True, "vocab_size": 200064, "rope_theta": 5e6}
_MINIMAX_VISION = {
    "num_hidden_layers": 1,
    "num_attention_heads": 16,
    "hidden_size": 1280,
    "intermediate_size": 5120,
    "hidden_act": "gelu",
    "layer_norm_eps": 1e-5,
    "num_channels": 3,
    "image_size": 224,
    "patch_size": 14,
    "img_token_compression_config": {"spatial_merge_size": 2, "temporal_patch_size": 2},
    "position_embedding_type": "rope",
    "rope_mode": "3d",
    "rope_theta": 1e4,
    "vision_segment_max_frames": 4,
}

CHECKPOINTS = {
    "qwen3_moe": Checkpoint("Qwen3MoeForCausalLM", "qwen3_moe", _QWEN, "num_experts"),
    "qwen3_next": Checkpoint("Qwen3NextForCausalLM", "qwen3_next", _QWEN_NEXT, "num_experts"),
    "qwen3_5_moe": Checkpoint(
        "Qwen3_5MoeForConditionalGeneration",
        "qwen3_5_moe",
        _QWEN_NEXT
        | {"model_type": "qwen3_5_moe_text", "vocab_size": 248320}
        | {
            "rope_parameters": _MROPE
            | {"mrope_section": [11, 11, 10], "partial_rotary_factor": 0.25}
        },
        "num_experts",
        module="model.language_model.layers.{}.mlp.experts",
        stacking="rows",
        vision=_QWEN_VISION,
    ),
    "qwen3_vl_moe": Checkpoint(
        "Qwen3VLMoeForConditionalGeneration",
        "qwen3_vl_moe",
        _QWEN
        | {
            "model_type": "qwen3_vl_moe_text",
            "rope_scaling": _MROPE | {"mrope_section": [24, 20, 20]},
        },
        "num_experts",
        module="model.language_model.layers.{}.mlp.experts",
        stacking="columns",
        vision=_QWEN_VISION,
    ),
    "deepseek_v3": Checkpoint(
        "DeepseekV3ForCausalLM",
        "deepseek_v3",
        _DEEPSEEK | {"quantization_config": FP8},
        "n_routed_experts",
        precision="FP8",
    ),
    "deepseek_v32": Checkpoint(
        "DeepseekV32ForCausalLM",
        "deepseek_v32",
        _DEEPSEEK | _INDEXER | {"quantization_config": FP8 | {"scale_fmt": "ue8m0"}},
        "n_routed_experts",
        precision="FP8",
    ),
    "deepseek_v4": Checkpoint(
        "DeepseekV4ForCausalLM",
        "deepseek_v4",
        _attention(64, 1, 512)
        | _INDEXER
        | {"moe_intermediate_size": 2048, "vocab_size": 129280, "n_shared_experts": 1}
        | {"num_hash_layers": 1, "compress_ratios": [0, 4], "o_groups": 8, "expert_dtype": "fp4"}
        | {"o_lora_rank": 1024, "q_lora_rank": 1024, "qk_rope_head_dim": 64, "hc_mult": 4}
        | {"topk_method": "noaux_tc", "scoring_func": "sqrtsoftplus", "norm_topk_prob": True}
        | {
            "compress_rope_theta": 160000,
            "hc_eps": 1e-6,
            "hc_sinkhorn_iters": 20,
            "sliding_window": 128,
            "swiglu_limit": 10.0,
        }
        | {
            "rope_scaling": {
                "type": "yarn",
                "factor": 2,
                "original_max_position_embeddings": 2048,
                "beta_fast": 32,
                "beta_slow": 1,
            }
        }
        | {"quantization_config": FP8 | {"scale_fmt": "ue8m0"}},
        "n_routed_experts",
        module="layers.{}.ffn.experts",
        matrices=("w1", "w3", "w2"),
        precision="FP4",
    ),
    "kimi_k2_thinking": Checkpoint(
        "DeepseekV3ForCausalLM", "deepseek_v3", _KIMI | _INT4, "n_routed_experts", precision="INT4"
    ),
    "kimi_k25": Checkpoint(
        "KimiK25ForConditionalGeneration",
        "kimi_k25",
        _KIMI | _INT4 | {"model_type": "kimi_k2", "architectures": ["DeepseekV3ForCausalLM"]},
        "n_routed_experts",
        module="language_model.model.layers.{}.mlp.experts",
        precision="INT4",
        vision=_KIMI_VISION,
    ),
    "kimi_k3": Checkpoint(
        "KimiK3ForConditionalGeneration",
        "kimi_k3",
        _KIMI
        | {"model_type": "kimi_linear", "architectures": ["KimiLinearForCausalLM"]}
        | {"num_attention_heads": 96, "num_key_value_heads": 96, "hidden_act": "situ"}
        | {"activation_situ_beta": 4.0, "activation_situ_linear_beta": 25.0}
        | {"intermediate_size": 33792, "moe_intermediate_size": 3072, "num_shared_experts": 2}
        | {"routed_expert_hidden_size": HIDDEN, "num_experts_per_token": 2, "mla_use_nope": True}
        | {
            "linear_attn_config": {
                "full_attn_layers": [3],
                "kda_layers": [1, 2],
                "head_dim": 128,
                "num_heads": 96,
                "short_conv_kernel_size": 4,
                "use_full_rank_gate": True,
            }
        }
        | {"quantization_config": packed("mxfp4-pack-quantized", "float")},
        "num_experts",
        module="language_model.model.layers.{}.block_sparse_moe.experts",
        matrices=("w1", "w3", "w2"),
        precision="MXFP4",
        vision=_KIMI_VISION | {"vt_hidden_size": 1024},
    ),
    "glm4_moe": Checkpoint(
        "Glm4MoeForCausalLM",
        "glm4_moe",
        _SHARED_EXPERT
        | _attention(96, 8)
        | {"intermediate_size": 10944, "moe_intermediate_size": 1408, "vocab_size": 151552},
        "n_routed_experts",
    ),
    "glm_moe_dsa": Checkpoint(
        "GlmMoeDsaForCausalLM",
        "glm_moe_dsa",
        _KIMI | _INDEXER | {"intermediate_size": 12288, "vocab_size": 154880},
        "n_routed_experts",
    ),
    "minimax_m2": Checkpoint(
        "MiniMaxM2ForCausalLM",
        "minimax_m2",
        _MINIMAX
        | _attention(48, 8)
        | {"intermediate_size": 1536, "qk_norm_type": "per_layer", "quantization_config": FP8},
        "num_local_experts",
        precision="FP8",
        **_MIXTRAL_NAMES,
    ),
    "minimax_m3": Checkpoint(
        "MiniMaxM3SparseForConditionalGeneration",
        "minimax_m3_vl",
        _MINIMAX
        | _attention(64, 4)
        | {"num_hidden_layers": 3, "first_k_dense_replace": 1, "moe_layer_freq": [0, 1, 1]}
        | {"intermediate_size": 3072, "dense_intermediate_size": 12288, "hidden_act": "swigluoai"}
        | {"n_shared_experts": 1, "shared_intermediate_size": 3072, "qk_norm_type": "per_head"}
        | {"swiglu_alpha": 1.702, "swiglu_limit": 7.0, "use_gemma_norm": True},
        "num_local_experts",
        module="language_model.model.layers.{}.block_sparse_moe.experts",
        matrices=("w1", "w3", "w2"),
        vision=_MINIMAX_VISION,
    ),
    "gpt_oss": Checkpoint(
        "GptOssForCausalLM",
        "gpt_oss",
        _attention(64, 8, 64)
        | {"intermediate_size": 2880, "vocab_size": 201088, "swiglu_limit": 7.0}
        | {"quantization_config": {"quant_method": "mxfp4"}},
        "num_local_experts",
        precision="MXFP4",
        stacking="blocks",
    ),
    "mixtral": Checkpoint(
        "MixtralForCausalLM",
        "mixtral",
        _attention(32, 8, 8) | {"intermediate_size": 1024},
        "num_local_experts",
        **_MIXTRAL_NAMES,
    ),
    "olmoe": Checkpoint(
        "OlmoeForCausalLM",
        "olmoe",
        _attention(16, 16, 16) | {"intermediate_size": 1024},
        "num_experts",
    ),
    "llama4": Checkpoint(
        "Llama4ForConditionalGeneration",
        "llama4",
        _attention(40, 8)
        | {"model_type": "llama4_text", "intermediate_size": 1024, "num_experts_per_tok": 1},
        "num_local_experts",
        module="language_model.model.layers.{}.feed_forward.experts",
        stacking="columns",
        vision={"num_hidden_layers": 1},
    ),
    "gemma4": Checkpoint(
        "Gemma4ForConditionalGeneration",
        "gemma4",
        _attention(16, 8, 256)
        | {"model_type": "gemma4_text", "enable_moe_block": True, "top_k_experts": 2}
        | {
            "intermediate_size": 2112,
            "moe_intermediate_size": 704,
            "hidden_size_per_layer_input": 0,
        },
        "num_experts",
        module="model.language_model.layers.{}.experts",
        stacking="rows",
        vision={"num_hidden_layers": 1},
    ),
}
