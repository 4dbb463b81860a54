"""The bytes per token that were traced in each kind of layer of a job, in order of appearance.

`tests/peers/test_layer_memory.py` repeats the traces in Megatron-Core 0.21 and TorchTitan 0.5.
"""

from functools import partial

from layer_traces import Case

megatron = partial(Case, "megatron")
torchtitan = partial(Case, "torchtitan")

TRACED = {
    # Each kind of layer in Megatron-LM.
    megatron("llama-3-8b"): [139_408],
    megatron("mistral-7b-v0.1", context=4): [139_408],
    megatron("qwen3-8b"): [137_520],
    megatron("qwen3.5-9b"): [201_360, 153_760],
    megatron("qwen3.5-35b"): [179_282, 128_602],
    megatron("mixtral-8x7b"): [241_960],
    megatron("qwen3-30b"): [115_808],
    megatron("glm-4.5-air"): [152_080, 230_360],
    megatron("glm-4.5"): [195_376, 289_432],
    megatron("gpt-oss-20b"): [181_008, 181_008],
    megatron("deepseek-v3"): [341_020, 460_260],
    megatron("deepseek-v3.2"): [538_680, 657_920],
    megatron("llama-4-maverick"): [164_016, 186_700, 186_700],
    megatron("nemotron-3-nano"): [55_940, 28_296, 104_736],
    megatron("nemotron-3-super"): [102_660, 33_928, 330_784],
    megatron("gpt3-175b"): [393_616],
    megatron("gpt2"): [27_712],
    megatron("pythia-1b"): [61_488],
    megatron("gpt-neox-20b"): [184_592],
    # With tensor and context parallelism, and several sequences.
    megatron("qwen3.5-9b", tensor=8): [25_170, 39_446],
    megatron("qwen3.5-35b", tensor=2, micro_batch=2): [179_278, 138_838],
    megatron("nemotron-3-nano", micro_batch=4): [245_264, 113_160, 418_944],
    megatron("qwen3-30b", tensor=4, expert_tensor=4): [53_600],
    megatron("qwen3-30b", tensor=8): [14_862],
    megatron("glm-5", tensor=8): [102_310, 119_647],
    megatron("llama-3-8b", context=4): [139_408],
    megatron("gpt-oss-20b", context=4): [189_200, 189_200],
    megatron("qwen3.5-9b", context=4): [201_360, 153_760],
    megatron("deepseek-v3.2", tensor=2, context=4): [275_374, 334_994],
    megatron("nemotron-3-nano", context=4): [55_948, 28_296, 104_736],
    # With recomputed modules.
    megatron("llama-3-8b", modules=("layernorm",)): [139_408],
    megatron("qwen3-8b", modules=("mlp",)): [55_592],
    megatron("qwen3-8b", modules=("core_attn",)): [147_632],
    megatron("qwen3-30b", modules=("layernorm", "moe")): [41_372],
    megatron("gpt-oss-20b", modules=("moe_act",)): [111_888, 111_888],
    megatron("deepseek-v3", modules=("mla_up_proj", "layernorm", "moe_act")): [191_624, 263_756],
    megatron("deepseek-v3", modules=("mla_up_proj", "mlp", "moe")): [81_028, 97_676],
    megatron("deepseek-v3.2", modules=("mla_up_proj",), tensor=2): [171_822, 231_442],
    megatron("nemotron-3-super", modules=("moe",)): [102_660, 33_928, 21_000],
    megatron("qwen3.5-35b", modules=("moe",)): [113_552, 62_872],
    # Each kind of layer in TorchTitan.
    torchtitan("llama-3-8b"): [140_168],
    torchtitan("mistral-7b-v0.1"): [140_168],
    torchtitan("qwen3-8b"): [138_536],
    torchtitan("qwen3.5-9b"): [176_520, 154_264],
    torchtitan("qwen3.5-35b"): [185_110, 159_774],
    torchtitan("mixtral-8x7b"): [259_348],
    torchtitan("qwen3-30b"): [148_644],
    torchtitan("glm-4.5-air"): [152_584, 294_932],
    torchtitan("glm-4.5"): [195_880, 369_972],
    torchtitan("gpt-oss-20b"): [166_420, 166_420],
    torchtitan("deepseek-v3"): [373_776, 604_568],
    # With its `selective` recomputation.
    torchtitan("llama-3-8b", "selective"): [94_336],
    torchtitan("qwen3.5-35b", "selective"): [143_042, 107_970],
    torchtitan("qwen3-30b", "selective"): [93_184],
    torchtitan("gpt-oss-20b", "selective"): [85_184, 85_184],
    torchtitan("deepseek-v3", "selective"): [254_592, 419_840],
    # With tensor parallelism.
    torchtitan("qwen3-30b", tensor=4): [41_001],
    torchtitan("qwen3-30b", "selective", tensor=4): [27_392],
    torchtitan("deepseek-v3", tensor=8): [79_433, 110_074],
    torchtitan("glm-4.5-air", tensor=2, context=2): [86_788, 162_058],
    torchtitan("qwen3.5-9b", tensor=4): [56_418, 51_238],
    # With context parallelism.
    torchtitan("llama-3-8b", context=4): [152_456],
    torchtitan("llama-3-8b", "selective", context=4): [110_720],
    torchtitan("deepseek-v3", context=4): [720_912, 951_704],
    torchtitan("deepseek-v3", "selective", context=4): [455_808, 621_056],
    torchtitan("qwen3.5-9b", context=4): [176_520, 166_552],
    torchtitan("gpt-oss-20b", context=4): [172_564, 172_564],
}

PEAKS = {
    megatron("qwen3-30b", expert=8): 243_360,
    megatron("qwen3-30b"): 210_560,
    megatron("qwen3-30b", tensor=2, expert=4, expert_tensor=2): 269_184,
    megatron("gpt-oss-20b", expert=8): 517_680,
    megatron("mixtral-8x7b", expert=8): 282_944,
    megatron("mixtral-8x7b", tensor=2, expert=8, expert_tensor=2): 207_016,
}
"""The bytes per token of all layers of a stage, at the peak of the forward pass."""
