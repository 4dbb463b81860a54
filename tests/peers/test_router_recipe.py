"""The tutorial's recipe counts the tokens that each expert of a Hugging Face model computes."""

import json
import re
import sys
from pathlib import Path

import numpy as np
import pytest

import planner as pl

torch = pytest.importorskip("torch")
transformers = pytest.importorskip("transformers")
tokenizers = pytest.importorskip("tokenizers")

PAGE = (Path(__file__).parents[2] / "docs/tutorials/balancing_experts.md").read_text(
    encoding="utf-8"
)
(RECIPE,) = re.findall(r"^```python\n(# record\.py\n.*?)^```", PAGE, re.MULTILINE | re.DOTALL)
PROMPTS = ["a b c d e f g h i j k l", "k a a", "l k j i h g f"]
EXPERTS, TOP_K = 8, 2
SIZES = {
    "vocab_size": 16,
    "hidden_size": 16,
    "intermediate_size": 8,
    "num_hidden_layers": 3,
    "num_attention_heads": 2,
    "num_key_value_heads": 2,
    "num_experts_per_tok": TOP_K,
    "initializer_range": 0.3,
}
NARROW = {"moe_intermediate_size": 8}
# Sigmoid scores, a bias, groups, a shared expert and a dense first layer.
GROUPED = NARROW | {
    "n_routed_experts": EXPERTS,
    "n_group": 4,
    "topk_group": 2,
    "first_k_dense_replace": 1,
}
MODELS = {
    "mixtral": {"num_local_experts": EXPERTS},
    "granitemoe": {"num_local_experts": EXPERTS},
    "olmoe": {"num_experts": EXPERTS},
    "gpt_oss": {"num_local_experts": EXPERTS},
    "qwen3_moe": NARROW | {"num_experts": EXPERTS},
    "deepseek_v3": GROUPED | {"q_lora_rank": 8, "kv_lora_rank": 8},
    "glm4_moe": GROUPED,
}


class RowsPerExpert(torch.overrides.TorchFunctionMode):
    """Counts the rows that are multiplied by each expert's last matrix, ignoring the router."""

    def __init__(self, model):
        super().__init__()
        layers = [each for name, each in model.named_parameters() if name.endswith("s.down_proj")]
        self.counts = np.zeros((len(layers), len(layers[0])), dtype=int)
        self.places = {layers[a][b].data_ptr(): (a, b) for a, b in np.ndindex(self.counts.shape)}

    def __torch_function__(self, function, types, args=(), kwargs=None):
        is_product = function.__name__ in ("linear", "matmul")
        if is_product and (place := self.places.get(args[1].data_ptr())):
            self.counts[place] += len(args[0])
        return function(*args, **kwargs or {})


def save_model(model_type, folder):
    torch.manual_seed(0)
    config = transformers.AutoConfig.for_model(model_type, **SIZES | MODELS[model_type])
    model = transformers.AutoModelForCausalLM.from_config(config, experts_implementation="eager")
    for name, bias in model.named_buffers():
        if name.endswith("e_score_correction_bias"):
            bias.normal_(std=0.3)
    model.eval().save_pretrained(folder)
    words = tokenizers.Tokenizer(
        tokenizers.models.BPE({word: at for at, word in enumerate("abcdefghijkl ")}, merges=[])
    )
    transformers.PreTrainedTokenizerFast(tokenizer_object=words).save_pretrained(folder)
    return model


@pytest.mark.parametrize("model_type", MODELS)
def test_the_recipe_counts_what_the_experts_compute(model_type, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    model = save_model(model_type, "model")
    Path("prompts.json").write_text(json.dumps(PROMPTS))
    monkeypatch.setattr(sys, "argv", ["record.py", "model", "prompts.json", "loads.npz"])
    exec(RECIPE, {"__name__": "__main__"})
    steps = pl.load(pl.import_("expert-routing", "loads.npz")).view.profile.steps

    tokenizer = transformers.AutoTokenizer.from_pretrained("model")
    for prompt, recorded in zip(PROMPTS, steps, strict=True):
        ids = tokenizer(prompt, return_tensors="pt").input_ids
        with torch.no_grad(), RowsPerExpert(model) as computed:
            model(ids)
        assert recorded.tolist() == computed.counts.tolist()
        assert set(recorded.sum(axis=1)) == {TOP_K * ids.numel()}
