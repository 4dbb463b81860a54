"""Recognition of the configuration files of TRL, Axolotl and LLaMA-Factory."""

from planner.formats.sample import Match, Sample

_KEY = r"""(?:^|[{{,]) {{0,8}}["']?(?:{})["']? *:"""
_MODEL = _KEY.format("model_name_or_path|base_model|packing_strategy")
_TRAINING = _KEY.format("output_dir|learning_rate|dataset_name|datasets?|micro_batch_size|stage")
_SPECIFIC = _KEY.format("per_device_train_batch_size|sequence_len|cutoff_len")


def signature(sample: Sample) -> Match:
    """Match the key of a model beside keys of training."""
    has_model, is_specific = sample.has(_MODEL), sample.has(_SPECIFIC)
    is_sure = has_model and (is_specific or sample.has(_TRAINING))
    return Match.of(is_sure, possible=has_model or is_specific)
