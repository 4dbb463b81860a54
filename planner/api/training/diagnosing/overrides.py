"""Overrides that turn the job of a user's file into the instances that `diagnose` solves.

An override is a path and a value, as `--set` gives them: `("search.micro_batch", [1, 2])`. The
fields of `search` list the values from which a plan may choose.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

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


class PreferredSharding(NamedTuple):
    """The sharding that takes the fewest edits of a file."""

    search_fields: dict[str, Any]
    is_required: bool
    """Whether any other sharding would have side effects on the job."""


def preferred_sharding(configuration: Configuration, file_plan: PipelinePlan) -> PreferredSharding:
    """Return the sharding that takes the fewest edits."""
    if configuration.layout.recipe.uses_trainer or configuration.layout.uses_fsdp:
        is_required = "sharding" in configuration.search
        return PreferredSharding(sharding_fields(file_plan), is_required)

    # In Megatron-LM without FSDP, one flag shards the optimizer state.
    shardings = configuration.search.get("sharding", ["optimizer"])
    return PreferredSharding({"sharding": shardings}, is_required=False)
