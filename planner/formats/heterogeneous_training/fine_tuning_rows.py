"""The fine-tuning columns of a table of training runs."""

from collections.abc import Mapping
from typing import Any

from planner.loading.data_files.tables import Table

WORDS = ("frozen_precision", "optimizer", "loss", "kernels")
"""The columns that hold a word."""
FLAGS = ("master_weights", "fused_optimizer")
COLUMNS = {
    "adapter_rank": ("lora_r", "lora_rank"),
    "adapter_targets": (),
    "adapter_dropout": ("lora_dropout",),
    **dict.fromkeys((*WORDS, *FLAGS, "outcome"), ()),
}
"""The name of each column, with the other headings that a table may use for it."""
EMPTY = {
    "adapter_rank": "full fine-tuning",
    "adapter_targets": "all",
    "frozen_precision": "bf16",
    "adapter_dropout": "0",
}
"""What an empty cell means."""
SYNONYMS = {"compiled": "fused", "torchtune": "other", "litgpt": "other"}
"""Kernels and frameworks that are priced as others."""


def describes_fine_tuning(table: Table) -> bool:
    """Return whether to read the `COLUMNS`; in other tables, `loss` may be the training loss."""
    from planner.models.descriptions.job import TRAINER_FRAMEWORKS

    unambiguous = COLUMNS.keys() - {"loss", "optimizer", "outcome"}
    frameworks = {cells.get("framework", "").lower() for _, cells in table.records()}
    return bool(unambiguous & set(table.columns) or frameworks & set(TRAINER_FRAMEWORKS))


def is_modelled(row: Mapping[str, Any]) -> bool:
    """Return whether the cost model has the optimizer step of a run."""
    updates_in_backward = row.get("optimizer", "").endswith("_in_backward")
    offloads_weights = row.get("offload") == "state"
    return not updates_in_backward and not offloads_weights


def recipe(row: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fine-tuning fields of `training` that a row gives."""
    fields = {name: row[name] for name in (*WORDS, *FLAGS) if name in row}
    adapter = {key: row[f"adapter_{key}"] for key in ("rank", "targets") if f"adapter_{key}" in row}
    if adapter:
        fields["adapter"] = adapter | {"dropout": row.get("adapter_dropout", 0)}
    if row.get("offload") == "optimizer":
        fields["offload"] = "optimizer"
    return fields
