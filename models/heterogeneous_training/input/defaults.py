"""The defaults of `schema_version: 2`: larger micro-batches, and a margin on Megatron-FSDP."""

from planner.models.base.defaults import Default
from planner.models.costs.layout import FSDP, ZERO_STAGES, Layout
from planner.models.costs.memory import model_activation_bytes
from planner.models.descriptions.job import MEGATRON_FSDP_MARGIN
from planner.models.heterogeneous_training.input.fields import Fields

SHORT_SEQUENCE = 4096
"""Below this length, micro-batches of up to 8 may leave a GPU underused."""
MICRO_BATCH_TOKENS = 8 * SHORT_SEQUENCE
_FIRST_ADDED = 16
"""The smallest micro-batch that version 1 does not try."""


def _micro_batch_tokens(given: Fields) -> int | None:
    is_short = given.model is not None and given.model.sequence < SHORT_SEQUENCE
    return MICRO_BATCH_TOKENS if is_short and given.cost_model != 1 else None


def _could_use_larger_micro_batch(given: Fields) -> bool:
    """Return whether every GPU has 16 samples per step, and one could hold their activations."""
    model, training = given.model, given.training
    if model is None or training is None or given.search.micro_batch or training.uses_trainer:
        return False
    sample_bytes = float(model_activation_bytes(model.transformer(), Layout(), model.sequence))
    return (
        _FIRST_ADDED * model.sequence <= MICRO_BATCH_TOKENS
        and _FIRST_ADDED * sum(pool.gpus for pool in given.clusters) <= training.global_batch
        and _FIRST_ADDED * sample_bytes <= max(pool.gpu.memory for pool in given.clusters)
    )


def _margin(given: Fields) -> float | None:
    is_megatron = given.training is not None and given.training.effective_framework == "megatron"
    return MEGATRON_FSDP_MARGIN if is_megatron and given.model and given.cost_model != 1 else None


DEFAULTS = (
    Default(
        path="search.micro_batch_tokens",
        value=_micro_batch_tokens,
        meaning="micro-batches of more than 8 short sequences",
        matters=_could_use_larger_micro_batch,
    ),
    Default(
        path="training.megatron_fsdp_margin",
        value=_margin,
        meaning="a margin of 5 % on the time of Megatron-FSDP",
        matters=lambda given: set(given.search.sharding or ZERO_STAGES) <= set(FSDP),
    ),
)
