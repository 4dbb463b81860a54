"""Commands of Trainer programs, and their reading for a number of GPUs."""

from planner.formats.frameworks.configuration import Supplied
from planner.formats.frameworks.reading import for_gpus, read_configuration

BATCH = "--per_device_train_batch_size 2 --gradient_accumulation_steps 4"
SWIFT = f"swift sft --model Qwen/Qwen3-32B --max_length 512 {BATCH}"
ARGUMENTS = f"--model_name_or_path Qwen/Qwen3-32B --bf16 true {BATCH}"
TRL = f"sft.py {ARGUMENTS} --use_peft --dtype bfloat16"
VISIBLE = "CUDA_VISIBLE_DEVICES"
NODE_GPUS = 4
OWN = f"own.py {ARGUMENTS} --model_max_length 512"


def read(script, gpus, **values):
    supplied = Supplied(root=script.parent, values=values)
    found, model = read_configuration(script, supplied)
    return for_gpus(found, script, supplied, gpus, NODE_GPUS), model
