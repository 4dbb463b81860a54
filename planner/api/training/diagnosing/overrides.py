"""Overrides that turn the job of a user's file into the instances that `diagnose` solves.

An override is a path and a value, as `--set` gives them: `("search.micro_batch", [1, 2])`. The
fields of `search` list the values from which a plan may choose.
"""

from collections.abc import Mapping
from typing import Any

from planner.formats.frameworks.configuration import Configuration
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.solvers.heterogeneous_training.search.layouts.narrowing import pinned_fields

OverrideList = list[tuple[str, Any]]


def overrides_of(section: str, fields: Mapping[str, Any]) -> OverrideList:
    """Return overrides that set these fields of a section, such as `job` or `search`."""
    return [(f"{section}.{name}", value) for name, value in fields.items()]


def sharding_fields(plan: PipelinePlan) -> dict[str, Any]:
    """Return the fields of `search` that allow only a plan's `sharding` and `shard_group`."""
    fields = pinned_fields(plan)
    return {name: values for name, values in fields.items() if name.startswith("shard")}


def preferred_sharding(
    configuration: Configuration, plan: PipelinePlan
) -> tuple[dict[str, Any], bool]:
    """Return the sharding that takes the fewest edits, and whether the file must keep it.

    `plan` is the file's own. The sharding is given as fields of `search`.
    """
    if configuration.layout.recipe.uses_trainer or configuration.layout.uses_fsdp:
        # The file's reader restricts `search` if another sharding would have side effects.
        return sharding_fields(plan), "sharding" in configuration.search

    # In Megatron-LM without FSDP, one flag shards the optimizer state.
    return {"sharding": configuration.search.get("sharding", ["optimizer"])}, False
