"""Derives the fields of checkpoint resharding from the sections `cluster`, `model` and `job`.

Resharding moves a checkpoint from an old to a new layout of shards, the two *sides*.

The model's tensors become `state`, the job's GPUs become `devices`, and the cluster's links give
`rates`. This runs before validation: `given` is the user's raw input, which may be malformed. An
entry that cannot be parsed is mostly skipped here, and validation reports it later.
"""

from collections.abc import Mapping
from typing import Any

from pydantic import TypeAdapter, ValidationError

from planner.models.base.quantities import RATE
from planner.models.base.record import Count
from planner.models.checkpoint_resharding.fields import FlatLayout, Layout, ParallelLayout
from planner.models.checkpoint_resharding.model_state import state_of
from planner.models.checkpoint_resharding.shards import count_shards
from planner.models.checkpoint_resharding.validation import MAX_DEVICES
from planner.models.descriptions.cluster import Cluster
from planner.models.descriptions.expansion import Expansion, ExpansionError, given_at, quantity
from planner.models.descriptions.hostlist import Hosts
from planner.models.descriptions.job import Job
from planner.models.descriptions.routes import Interconnect, device_names, interconnect
from planner.models.descriptions.transformer import Transformer

SIDES = ("old", "new")


def expand(
    cluster: Cluster | None, model: Transformer | None, job: Job | None, given: Mapping[str, Any]
) -> Expansion:
    """Return the derived fields, the inputs that they use, and notes on approximations."""
    expansion = Expansion()
    layouts = {side: _try_parse(Layout, given_at(given, f"layout.{side}")) for side in SIDES}

    state: dict[str, Any] = {}
    state_forms = ("parameters", "size", "tensors")  # The three ways to give a state by hand.
    is_state_given = any(given_at(given, f"state.{form}") for form in state_forms)
    if model is not None and not is_state_given:
        parallel = [layout for layout in layouts.values() if isinstance(layout, ParallelLayout)]
        state, notes = state_of(model, parallel)
        expansion.notes += notes
        expansion.uses.add("model")
    if job is not None and "optimizer_bytes" in job.model_fields_set:  # Written, not the default.
        state["bytes_per_parameter"] = job.optimizer_bytes
        expansion.uses.add("job.optimizer_bytes")
    if state:
        expansion.fields["state"] = state

    if cluster is not None:
        # `links` has the bandwidths and the pools of nodes. The user's own values override those in
        # `fields`, whereas `rewritten` replaces what the user wrote.
        links = interconnect(cluster)
        expansion.rewritten["devices"] = _devices(cluster, links, layouts["old"], given)
        expansion.fields["rates"] = _rates(expansion, cluster, links)
        expansion.uses.add("cluster")

    # An error in a derived field names the input from which the field came.
    expansion.sources |= {
        "state": "model",
        "state.bytes_per_parameter": "job.optimizer_bytes",
        "devices": "cluster",
        "rates": "cluster",
    }
    return expansion


def _try_parse(annotation: Any, value: Any) -> Any:
    """Return a raw value parsed as the given type, or `None` if it is invalid."""
    try:
        return TypeAdapter(annotation).validate_python(value)
    except ValidationError:
        return None


def _devices(
    cluster: Cluster, links: Interconnect, old_layout: Any, given: Mapping[str, Any]
) -> Any:
    """Return the field `devices`, with the names of GPUs in place of counts and hosts."""
    given_devices = given.get("devices")
    if given_devices is None:
        given_devices = {}
    if not isinstance(given_devices, Mapping):
        return given_devices  # Malformed, and left for validation.
    if cluster.gpus > MAX_DEVICES:
        message = f"this problem takes at most {MAX_DEVICES:,} GPUs, not {cluster.gpus:,}"
        raise ExpansionError("cluster", message, "Select fewer `nodes`.", code="devices-too-many")

    # By default the old shards lie on the job's first GPUs, and the new ones may use any.
    per_node = links.gpus_per_node
    hosts = [host for pool in links.pools for host in pool.host_names]
    gpus = device_names(hosts, per_node)
    names = {"old": gpus, "new": gpus}
    if given_devices.get("old") is None and isinstance(old_layout, FlatLayout | ParallelLayout):
        names["old"] = _first_gpus(gpus, count_shards(old_layout), "layout.old")

    # The user may give either side as a number of GPUs or as a list of hosts.
    for side in SIDES:
        value = given_devices.get(side)
        if value is None:
            continue

        count = _try_parse(Count, value)
        if count is not None:
            names[side] = _first_gpus(gpus, count, f"devices.{side}")
        else:
            listed_hosts = _listed_hosts(value, hosts, f"devices.{side}")
            names[side] = device_names(listed_hosts, per_node)

    _require_aligned_nodes(names["old"], names["new"], per_node)
    return {"per_node": per_node, **given_devices, **names}


def _require_aligned_nodes(old_names: list[str], new_names: list[str], per_node: int) -> None:
    """Raise an error unless the problem's numbering of the devices gives their real nodes.

    The problem lists the old devices and then those that are only new, and takes each run of
    `per_node` devices as a node. So the GPUs of a run, named `host/index`, must share their host.
    """
    hosts = [name.rpartition("/")[0] for name in dict.fromkeys(old_names + new_names)]
    for first in range(0, len(hosts), per_node):
        if len(set(hosts[first : first + per_node])) > 1:
            message = (
                "the old devices end in the middle of a node, and the new devices do not start "
                "there"
            )
            raise ExpansionError("devices", message, "List the hosts of both as whole nodes.")


def _first_gpus(gpus: list[str], count: int, path: str) -> list[str]:
    """Return the job's first `count` GPUs; `path` is the field to blame if there are too few."""
    if count > len(gpus):
        message = f"this needs {count:,} GPUs, and the job has {len(gpus):,}"
        fix = "Select the nodes of both layouts in `cluster`, and those that stay in `devices.new`."
        raise ExpansionError(path, message, fix, code="devices-missing")
    return gpus[:count]


def _listed_hosts(value: Any, job_hosts: list[str], path: str) -> tuple[str, ...]:
    """Parse the field at `path` as a list of the job's hosts."""
    listed: tuple[str, ...] | None = _try_parse(Hosts, value)
    fix = f"Give a number of GPUs, or hosts of the job such as `[{job_hosts[0]}]`."
    if not listed:
        message = "this is neither a number nor a list of hosts"
        raise ExpansionError(path, message, fix, code="wrong-type")

    unknown = set(listed).difference(job_hosts)
    if unknown:
        message = f"the job has no host `{min(unknown)}`"
        raise ExpansionError(path, message, fix, code="unknown-node")
    return listed


def _rates(expansion: Expansion, cluster: Cluster, links: Interconnect) -> dict[str, str]:
    """Return the field `rates` with the bandwidths that are known, and add notes to `expansion`."""
    # The problem gives a device one bandwidth, so take the lower of a GPU's rate within its node
    # and its rate through the NIC. A rate is `None` if there is no such link.
    gpu_rates = [rate for rate in (links.gpu_bandwidth, links.nic_bandwidth) if rate]
    rates = {
        "device_bandwidth": min(gpu_rates, default=None),
        "node_bandwidth": links.node_bandwidth,
    }
    if cluster.storage:
        rates["storage_bandwidth"] = cluster.storage.bandwidth

    expansion.notes += links.notes
    if links.nic_bandwidth and links.gpu_bandwidth and links.nic_bandwidth < links.gpu_bandwidth:
        expansion.notes.append(
            "GPUs are assumed to transfer at their NIC's bandwidth even within a node, so the "
            "direct time may be overestimated."
        )
    return {name: quantity(rate, RATE) for name, rate in rates.items() if rate}
