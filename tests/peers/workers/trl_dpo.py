"""Measures the passes, weights and peak bytes of the second step of TRL's `DPOTrainer`.

The cases and results are passed as for `trainer_memory.py`.
"""

import gc
import json
import sys
from pathlib import Path

import torch
from datasets import Dataset
from peft import LoraConfig
from tokenizers import Tokenizer, models, pre_tokenizers
from trainer_memory import LiveBytes
from transformers import AutoConfig, AutoModelForCausalLM, PreTrainedTokenizerFast, TrainerCallback
from trl import DPOConfig, DPOTrainer
from trl.trainer import utils


def trainer_of(case, folder):
    job, adapter = case["job"], case["job"]["adapter"]
    AutoModelForCausalLM.from_config(AutoConfig.for_model(**case["config"])).save_pretrained(folder)
    words = Tokenizer(models.WordLevel({"END": 0, "a": 1, "b": 2}, "a"))
    words.pre_tokenizer = pre_tokenizers.Whitespace()
    # Only the chosen answer has the full length, so the rejected one must be padded.
    pair = {"prompt": "a a", "chosen": " a" * job["sequence"], "rejected": " b b"}
    # Without a GPU, a tile of logits has eight 32-bit temporaries, which would dwarf the model.
    utils._CHUNKED_LOGPROB_CHUNK_SIZE = 16
    is_wide = job["master_weights"] and not adapter
    arguments = DPOConfig(
        output_dir=folder,
        model_init_kwargs={"dtype": "float32" if is_wide else "bfloat16"},
        use_cpu=True,
        bf16=job["master_weights"],
        max_steps=2,
        max_length=job["sequence"],
        per_device_train_batch_size=case["micro_batch"],
        gradient_checkpointing=case["recompute"] == "full",
        precompute_ref_log_probs=job["preference"] == "reference_free",
        save_strategy="no",
    )
    modules = adapter and [f"{target}_proj" for target in adapter["targets"]]
    return DPOTrainer(
        folder,
        args=arguments,
        train_dataset=Dataset.from_list([pair] * 4),
        processing_class=PreTrainedTokenizerFast(tokenizer_object=words, eos_token="END"),
        peft_config=adapter and LoraConfig(r=adapter["rank"], target_modules=modules),
    )


def measure(case, folder):
    trainer, live, passes = trainer_of(case, folder), LiveBytes(), []

    class Restart(TrainerCallback):
        def on_step_begin(self, *_, **__):
            gc.collect()
            live.peak = 0
            passes.clear()

    trainer.add_callback(Restart())
    weights = []
    for model in filter(None, (trainer.model, trainer.ref_model)):
        embedding = model.get_input_embeddings()
        embedding.register_forward_pre_hook(lambda _, inputs: passes.append(inputs[0].shape))
        weights += model.parameters()
    for each in weights:
        each.data = each.data.clone()  # Loaded tensors may be views of the whole file.
        live.storages.add(each.untyped_storage())
    with live:
        trainer.train()
    return {"peak": live.peak, "passes": passes, "weights": sum(x.nbytes for x in weights)}


def main(path):
    torch.set_num_threads(1)
    cases = enumerate(json.loads(path.read_text()))
    results = [measure(case, str(path.parent / str(index))) for index, case in cases]
    Path(f"{path}.measured").write_text(json.dumps(results))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
