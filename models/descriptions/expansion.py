"""Helpers that derive a problem's own input fields from the shared cluster, model and job.

Each problem has a function `expand(cluster, model, job, given)` that returns an `Expansion`. Each
of the three descriptions may be `None`. `given` holds the other top-level fields as the user wrote
them, not yet validated; the loader merges them over the result.

This module has the steps that several problems share: choosing the job's pools, and naming the
input field behind a value.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from planner.models.base.errors import PicklableError
from planner.models.base.quantities import Dimension
from planner.models.descriptions.cluster import Cluster, Pool, PoolNic
from planner.models.descriptions.hardware import LINK_LIMITS, measured_link_setting
from planner.models.descriptions.job import Job
from planner.models.descriptions.transformer import Transformer

INPUT_ERRORS = {
    "description-unsupported": (
        "The problem cannot express something that `cluster`, `model` or `job` describes.",
        "two pools in `operator_sharding`",
        "Select part of the cluster, or use the problem that the message names.",
    ),
}

_NEGLIGIBLE_PARAMETER_SHARE = 1e-3
"""Share of a model's parameters that a problem may leave out without a note."""


@dataclass(kw_only=True)
class Expansion:
    """A problem's own fields, derived from the shared descriptions."""

    fields: dict[str, Any] = field(default_factory=dict)
    """The derived fields, as a user would write them, with units. The user's own values override
    them: mappings are merged unless their `kind` differs, and lists are replaced."""
    sources: dict[str, str] = field(default_factory=dict)
    """For the path of a derived field, the path of the input that it comes from, such as
    `{"clusters[0]": "cluster.pools[1]"}`. Errors and answers name the latter, which the user can
    edit. Fields below a path keep their names."""
    efficiencies: dict[str, float] = field(default_factory=dict)
    """By the path of a list of links, such as `topology.links`: the derived rates, which count
    only payload, as a share of the rates that the user wrote."""
    uses: set[str] = field(default_factory=set)
    """The inputs that had an effect: `cluster`, `model`, `job.FIELD`. The loader adds a note
    that names the others."""
    notes: list[str] = field(default_factory=list)
    """What was approximated or left out, as sentences; the loader drops repetitions."""
    rewritten: dict[str, Any] = field(default_factory=dict)
    """Top-level fields of `given` that are replaced, such as a list whose entries name models."""
    stand_ins: dict[str, Any] = field(default_factory=dict)
    """Further `fields` for an instance that loses its descriptions, from which answers read."""


class ExpansionError(PicklableError):
    """A description that the problem cannot take; the loader adds the file and line of `path`."""

    def __init__(
        self, path: str, message: str, fix: str, *, code: str = "description-unsupported"
    ) -> None:
        super().__init__(message)
        self.path = path
        self.message = message
        self.fix = fix
        self.code = code


def quantity(value: float, dimension: Dimension) -> str:
    """Return a value in base units as text that reads back exactly."""
    return f"{float(value)!r} {dimension.unit}"


def given_at(given: Mapping[str, Any], path: str) -> Any:
    """Return what the user wrote at a dotted path, or `None`."""
    value: Any = given
    for key in path.split("."):
        value = value.get(key) if isinstance(value, Mapping) else None
    return value


def job_value(job: Job | None, name: str, example: str) -> Any:
    """Return a field of the job that the problem needs; `example` is a value for the message."""
    value = None if job is None else getattr(job, name)
    if value is None:
        message = f"this problem needs `job.{name}`"
        fix = f"Add it, for example `job: {{{name}: {example}}}`."
        raise ExpansionError("job", message, fix, code="missing-key")
    return value


def working_pools(cluster: Cluster) -> tuple[Pool, ...]:
    """Return the pools in which the job has nodes; raises `ExpansionError` if there is none."""
    pools = tuple(pool for pool in cluster.selected if pool.nodes)
    if not pools:
        raise ExpansionError("cluster", "the job has no node", "Give a pool with nodes.")
    return pools


def single_pool(cluster: Cluster, otherwise: str = "") -> Pool:
    """Return the one pool of the job; `otherwise` is a further suggestion if it has several."""
    pools = working_pools(cluster)
    if len(pools) > 1:
        message = f"this problem needs identical nodes, but the cluster has {len(pools)} pools"
        alternative = f", or {otherwise}" if otherwise else ""
        fix = f"Select one with `pool: {pools[0].name}`{alternative}."
        raise ExpansionError("cluster", message, fix)
    return pools[0]


def pool_path(cluster: Cluster, pool: Pool) -> str:
    """Return the path of the input field that describes a pool of the job."""
    position = [listed.name for listed in cluster.pools].index(pool.name)
    return f"cluster.pools[{position}]"


def size_path(cluster: Cluster, pool: Pool) -> str:
    """Return the path of the input field that sets how many nodes of a pool the job has."""
    # The job selects its nodes by name (`hosts`) or by number (`nodes`), or else takes whole pools.
    if cluster.hosts:
        return "cluster.hosts"
    return "cluster.nodes" if cluster.nodes else f"{pool_path(cluster, pool)}.nodes"


def common_path(cluster: Cluster, name: str) -> str:
    """Return the path of a field such as `gpu.memory` in the job's pool.

    If the job has several pools, no single field is responsible, so return the path of their list.
    """
    first, *others = working_pools(cluster)
    return "cluster.pools" if others else f"{pool_path(cluster, first)}.{name}"


def nic_rate_path(cluster: Cluster, nic: PoolNic) -> str:
    """Return the path of the input field with the rate of the job's NICs on the fabric of `nic`."""
    fabrics = [listed.fabric for listed in working_pools(cluster)[0].nics]
    return common_path(cluster, f"nics[{fabrics.index(nic.fabric)}].bandwidth")


def gpu_value(pool: Pool, name: str) -> float:
    """Return a data-sheet value of a pool's GPU that the problem needs, in base units."""
    value: float | None = getattr(pool.gpu, name)
    if value is None:
        message = f"this problem needs `{name}` of the GPU of `{pool.name}`"
        raise ExpansionError("cluster.pools", message, "Add it, or name a GPU.", code="missing-key")
    return value


def link_notes(pool: Pool) -> list[str]:
    """Return a note if the rate between the GPUs of a node is only an upper limit."""
    # `LINK_LIMITS` has the kinds of link for which that is so, such as PCIe, and the reason.
    if pool.gpu.link not in LINK_LIMITS or pool.gpu.has_measured_rate or pool.gpus_per_node == 1:
        return []
    return [
        f"The `link_bandwidth` of the GPUs of `{pool.name}` is not a measured rate. "
        f"{LINK_LIMITS[pool.gpu.link]} Give a measured rate with "
        f"`{measured_link_setting(pool.gpu.name)}`."
    ]


def uncounted_parameters_notes(model: Transformer) -> list[str]:
    """Return a note if a problem that counts only matrices misses over 0.1 % of the parameters."""
    uncounted = sum(
        tensor.parameters
        for tensor in model.tensors()
        if not tensor.is_matrix or tensor.name == "positions"
    )
    share = uncounted / model.parameters
    if share <= _NEGLIGIBLE_PARAMETER_SHARE:
        return []
    return [f"Norms, biases and position embeddings are left out: {share:.1%} of the parameters."]
