"""Migration of what earlier releases wrote: retired fields and methods, and case identities.

Instances, overrides, results, studies and folders of trials pass through these tables when they
are read. No file is rewritten, because digests cover the data as it was stored.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import takewhile
from typing import Any

from pydantic import ValidationError
from pydantic_core import PydanticCustomError

from planner.catalog import get
from planner.loading.documents.document import Document
from planner.loading.documents.paths import Path, Selector
from planner.loading.documents.tree import at, put, remove
from planner.loading.switch_positions import with_former_names
from planner.models.base.instance import Instance
from planner.models.base.sidecar import SidecarReader
from planner.models.descriptions.tables import reading

_JOB_SWITCHES = (
    "even_shards",
    "family_activations",
    "held_buffers",
    "indexer_scores",
    "paired_passes",
    "reduction_queue",
    "traced_layers",
    "zero3_buckets",
)
"""Retired from the shared `job`, in every problem."""

_RETIRED_FIELDS = {
    "entanglement_scheduling": (
        "hardware.cutoff_queues",
        "hardware.herald_floor",
        "hardware.herald_wait",
        "hardware.link_timing",
        "protocols.disjoint_routes",
        "protocols.longest_distillation",
        "protocols.ring_detours",
    ),
    "expert_placement": (
        "workload.exact_pass_size",
        "workload.prefill_by_node",
        "workload.timed_by_node",
        "workload.timed_by_pass",
    ),
    "flow_splitting": (
        "workload.collective.ignores_nics",
        "workload.counts_connections",
        "workload.counts_gpus",
        "workload.counts_pinned_queue_pairs",
        "workload.jobs.collective.ignores_nics",
    ),
    "gossip_rates": ("budget.concurrent_rounds", "budget.usable_rounds"),
    "heterogeneous_training": (
        "cost_model",
        "measurements.measured_on.shared_nics",
        "measurements.measured_on.shared_ring_nics",
        "training.embedding_exchange",
        "training.shared_nics",
        "training.shared_ring_nics",
        "training.uneven_domains",
        *(f"training.{name}" for name in _JOB_SWITCHES),
    ),
    "hierarchical_sharding": (
        "policy.exported_causes",
        "policy.precision_causes",
        "training.batch.unvalidated",
        "training.buckets.latency",
        "training.layer_overlap",
    ),
}
"""By problem, the fields that selected a superseded formula. A path skips positions in lists."""

_RETIRED_WHEN_FALSE = {
    "hierarchical_sharding": (
        "policy.keeps_master_weights",
        "policy.selects_framework",
        "policy.unmodified_model",
    ),
}
"""By problem, the derived fields that a user could once turn off."""

_SETUP_SECTIONS = ("cluster", "clusters", "links", "model", "job", "training")
"""The sections of a training instance on which the prediction for a measured run depends."""

_WITHDRAWN_METRICS = {"expert_placement": ("compute_time", "time_proxy", "time_proxy_worst")}
"""By problem, the metrics that earlier releases stored for instances that no longer have them."""

_LAST_COST_MODEL = 2

_NARROWED_NOTE = "The instance is narrowed to the layout of this plan"
_NARROWED_FIELDS = (
    *("search.tensor", "search.pipeline", "search.data", "search.context", "search.expert"),
    *("search.expert_tensor", "search.micro_batch", "search.interleave", "search.sharding"),
    *("search.recompute", "search.shard_group", "training.loss_chunks"),
)
"""The fields with which `train` restricted an instance to its plan, before release 0.2.0."""


def withdrawn_metrics(problem: str) -> tuple[str, ...]:
    """Return the stored metrics whose absence from today's evaluation contradicts nothing."""
    return _WITHDRAWN_METRICS.get(problem, ())


def retired_fields(problem: str) -> tuple[str, ...]:
    """Return the paths of the fields that a problem no longer has, without positions in lists."""
    return (*(f"job.{name}" for name in _JOB_SWITCHES), *_RETIRED_FIELDS.get(problem, ()))


def without_retired_fields(data: Any, problem: str) -> Any:
    """Return the data of an instance without retired fields; the same object if it has none."""
    return _without(data, list(_retired_paths(data, problem)))


def with_runs_of_another_setup(data: Any, overrides: Iterable[str]) -> Any:
    """Mark the measured runs of a stored instance that was changed after they were made.

    A record without a `reference` would take a small change for a correction of the formulas.
    """
    since_runs = takewhile(lambda path: path != "measurements", reversed(list(overrides)))
    if not any(re.split(r"\W", path)[0] in _SETUP_SECTIONS for path in since_runs):
        return data

    for path in list(_matches(data, ("measurements", "measured_on"))):
        record = at(data, path)
        predictions = {"time": record["predicted_time"], "memory": record["predicted_memory"]}
        data = put(data, path, {"reference": {"setup": "changed", **predictions}} | record)
    return data


def without_narrowing(data: Any, notes: Iterable[str], pools: int) -> Any:
    """Return the input of a training result without the fields that `train` once added to it."""
    if not any(note.startswith(_NARROWED_NOTE) for note in notes):
        return data

    names = _NARROWED_FIELDS if pools == 1 else (*_NARROWED_FIELDS, "limits.memory_share")
    return _without(data, [path for name in names for path in _matches(data, name.split("."))])


def identifying_data(instance: Instance, sidecars: SidecarReader) -> dict[str, Any]:
    """Return the data that identify a study's case, in the form under which stores have it.

    They change with any value of the instance, so they have the values in place of a catalog name,
    such as `gpu: H100-80G`. The first stores hashed the name, however. It therefore stays if its
    values are still those of the *frozen* catalogs, a copy of the edition that those stores used.
    """
    # Without `migrations`, version 2 of a file format only writes out the defaults of version 1.
    if instance.schema_version == 2 and not get(instance.problem).migrations:
        instance = instance.model_copy(update={"schema_version": 1})

    with_values = with_former_names(instance.expanded_data())
    if not instance._named_figures():
        return with_values

    with_names = instance._digested_data()
    context = {"normalised": instance.is_normalised, "sidecars": sidecars}
    try:
        with reading("frozen"):
            frozen_instance = instance.model_validate(with_names, context=context)
            with_frozen_values = frozen_instance.expanded_data()
    except (ValidationError, PydanticCustomError, KeyError):
        return with_values  # The frozen catalogs lack one of the names.
    return with_names if with_frozen_values == with_values else with_values


def migrated_document(document: Document, problem: str) -> Document:
    """Return a document without retired fields, with a note on those that asked for a formula."""
    paths = list(_retired_paths(document.data, problem))
    if not paths:
        return document

    notes = _notes({_field_name(path): at(document.data, path) for path in paths})
    return document.changed(_without(document.data, paths), notes=notes)


def migrated_overrides(
    overrides: Sequence[tuple[Path, Any]], problem: str
) -> tuple[list[tuple[Path, Any]], tuple[str, ...]]:
    """Return the overrides without retired fields, also inside their values, and the notes."""
    retired = retired_fields(problem)
    kept = []
    dropped = {}
    for path, value in overrides:
        name = _field_name(path)
        if name in retired or (value is False and name in _RETIRED_WHEN_FALSE.get(problem, ())):
            dropped[name] = value
            continue

        inner_paths = list(_retired_paths(value, problem, f"{name}."))
        dropped |= {_field_name(path + inner): at(value, inner) for inner in inner_paths}
        kept.append((path, _without(value, inner_paths)))
    return kept, _notes(dropped)


def _retired_paths(data: Any, problem: str, prefix: str = "") -> Iterator[Path]:
    """Yield the path of each retired field in `data`, which is the instance's part at `prefix`."""
    for name in retired_fields(problem):
        if name.startswith(prefix):
            yield from _matches(data, name.removeprefix(prefix).split("."))
    for name in _RETIRED_WHEN_FALSE.get(problem, ()):
        if name.startswith(prefix):
            paths = _matches(data, name.removeprefix(prefix).split("."))
            yield from (path for path in paths if at(data, path) is False)


def _matches(data: Any, keys: Sequence[str]) -> Iterator[Path]:
    """Yield the paths that follow `keys` through mappings, and through every entry of a list."""
    if not keys:
        yield ()
    elif isinstance(data, list):
        for position, entry in enumerate(data):
            yield from ((position, *path) for path in _matches(entry, keys))
    elif isinstance(data, dict) and keys[0] in data:
        yield from ((keys[0], *path) for path in _matches(data[keys[0]], keys[1:]))


def _without(data: Any, paths: Sequence[Path]) -> Any:
    for path in paths:
        data = remove(data, path)
    return data


def _field_name(path: Path) -> str:
    """Return a path as the table writes it, without the steps into lists."""
    return ".".join(str(step) for step in path if not isinstance(step, int | Selector))


def _notes(values: Mapping[str, Any]) -> tuple[str, ...]:
    """Return one note on the retired fields whose value asked for a superseded formula."""
    names = [name for name, value in values.items() if not _is_current(name, value)]
    if not names:
        return ()
    listed = ", ".join(f"`{name}`" for name in names)
    return (f"Ignored {listed}, since the planner no longer has its former formulas.",)


def _is_current(name: str, value: Any) -> bool:
    """Return whether the value of a retired field stood for today's behaviour."""
    if name == "cost_model":
        return value in (None, _LAST_COST_MODEL)
    return value is None or value is True


_RENAMED_METHODS = {
    "flow_splitting": {
        "colouring": "auto",
        "local_search": "routing",
        "splittable_lp": "auto",
        "wrap_around": "auto",
    },
    "gossip_rates": {"best_rule": "unfolding", "mix": "unfolding"},
    "gradient_compression": {"prices": "pareto"},
    "hierarchical_sharding": {"levels": "uniform"},
}
"""By problem, the successor of each removed method that a study or a queued job may name."""


def current_method(problem: str, name: str) -> str:
    """Return the successor of a removed method, and any other name as it is.

    Cases and jobs are identified by the name as it was written, so that they are still found.
    """
    return _RENAMED_METHODS.get(problem, {}).get(name, name)
