"""Recognition of the configuration files and command lines of programs that use Trainer."""

import re

from planner.formats.sample import Match, Sample

_KEY = r"""(?:^|[{{,]) {{0,8}}["']?(?:{})["']? *:"""
"""A template for a key of YAML or JSON, at the start of a line or within braces."""
_MODEL = _KEY.format("model_name_or_path|base_model|packing_strategy|tuner_type|train_type")
_TRAINING = _KEY.format("output_dir|learning_rate|dataset_name|datasets?|micro_batch_size|stage")
_SPECIFIC = _KEY.format("per_device_train_batch_size|sequence_len|cutoff_len")

COMMAND = re.compile(
    # A flag or module that is typical of these programs.
    r"--per.device.train.batch.size|--finetuning_type|--num_train_epochs|axolotl\.cli\.train"
    # A subcommand, such as `trl sft`.
    r"|(?<!\w)(?:trl|swift|llamafactory-cli|lmf|axolotl)[ \\\n]+(?:sft|pt|train|rlhf|dpo)\s"
    # A training script with its file, such as `train.py --config a.yaml`.
    r"|(?:train|sft|dpo|tune|cpt|launcher)\w{0,30}\.py[\s\\]+"
    r"(?:--config\w*[ =])?\S{1,300}\.(?:ya?ml|json)\b"
)


def is_script(sample: Sample) -> bool:
    """Return whether a file has commands, although it may also hold the keys of a YAML file."""
    uncommented = re.sub(r"(?m)^[ \t]*#.*", "", sample.text)
    return sample.suffix not in (".yaml", ".yml", ".json") and bool(COMMAND.search(uncommented))


def signature(sample: Sample) -> Match:
    """Match a training command, or the key of a model beside keys of training."""
    has_model = sample.has(_MODEL)
    is_specific = sample.has(_SPECIFIC)
    is_sure = has_model and (is_specific or sample.has(_TRAINING))
    return Match.of(is_sure or is_script(sample), possible=has_model or is_specific)
