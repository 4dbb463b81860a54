"""From `H100:64,A100-80G:32` to a cluster with the nodes and NICs that such GPUs usually have."""

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from pydantic_core import PydanticCustomError

from planner.loading.words import quote
from planner.models.base.errors import InputError, refuse
from planner.models.base.field_errors import fix_of
from planner.models.descriptions import names
from planner.models.descriptions.cluster import Pool, cluster_fields_of
from planner.models.descriptions.hardware import GPU_SPECIFICATION, catalog, look_up
from planner.models.descriptions.tables import table
from planner.models.descriptions.vendors import is_amd, mixes_vendors
from planner.models.heterogeneous_training.validation.clusters import MAX_GPUS

INPUT_ERRORS = {
    "gpus-invalid": (
        "The GPUs of `planner train` are not written as NAME:COUNT, or cannot run one job.",
        "`--gpus 64`, `--gpus H100:8,MI300X:8`",
        "Write them as in `H100:64,A100-80G:32`, or describe them in a file for `--cluster`.",
    ),
}


class Node(NamedTuple):
    """A usual server: the `node` of a GPU in `hardware.toml`. Every answer prints it."""

    gpus: int
    nics: int
    profile: str
    is_in_rack: bool = False
    """Whether NVLink reaches the other nodes of an NVL72 rack."""


RACK_GPUS = 72
RACK_GPUS_IN_USE = 64
"""Of a rack, in a job that does not consist of whole racks: powers of two do not divide 72."""
SHARED_ETHERNET = "TCP-25"
"""What connects pools whose own networks differ in protocol."""

_FABRICS = {"ib": "ib", "roce": "roce", "tcp": "ethernet", "slingshot": "slingshot"}
_ENTRY = re.compile(r"(.+?)\s*[:=]\s*(\d{1,9})(?:\s*[x*]\s*(\d{1,9}))?", re.IGNORECASE | re.ASCII)
_FORM = "Write NAME:COUNT or NAME:NODESxGPUS, as in `H100:64,A100-80G:4x8`."


class Gpus(NamedTuple):
    """GPUs of one kind."""

    name: str
    """As the catalog spells it."""
    number: int
    per_node: int

    @property
    def usual(self) -> Node:
        """The server that they usually come in."""
        return _usual(self.name)

    def __str__(self) -> str:
        if self.per_node == self.usual.gpus:
            return f"{self.name}:{self.number}"
        return f"{self.name}:{self.number // self.per_node}x{self.per_node}"


def _usual(name: str) -> Node:
    return Node(**catalog("gpus")[name]["node"])


def read_gpus(given: str | Mapping[str, int]) -> list[Gpus]:
    """Return the GPUs by kind; entries of the same kind add up. Raises `InputError`."""
    if isinstance(given, Mapping):
        entries = [f"{name}:{number}" for name, number in given.items()]
    else:
        entries = [entry.strip() for entry in re.split(r"[,+;]", str(given)) if entry.strip()]
    if not entries:
        raise _invalid("no GPUs are given", _FORM)
    numbers = Counter[tuple[str, int]]()
    for entry in map(_read_entry, entries):
        numbers[entry.name, entry.per_node] += entry.number
    if numbers.total() > MAX_GPUS:
        raise _invalid(f"there are {numbers.total():,} GPUs", f"Give at most {MAX_GPUS:,}.")
    if mixes_vendors([name for name, _ in numbers]):
        raise _invalid(
            "AMD and NVIDIA GPUs cannot run one job, as RCCL and NCCL do not talk to each other",
            "Plan for each vendor separately; if your software joins them, use --cluster.",
        )
    return [Gpus(name, number, per_node) for (name, per_node), number in numbers.items()]


def _read_entry(entry: str) -> Gpus:
    if found := names.matches(entry.partition(":")[0], table("clusters")):
        raise _invalid(f"{quote(entry)} is a cluster", f"Write `--cluster {found[0]}:NODES`.")
    match = _ENTRY.fullmatch(entry)
    if match is None:
        raise _invalid(f"{quote(entry)} is not a GPU with a count", _FORM)
    written, count, per_node = match.groups()
    code = "profile-unknown"
    own = f"give --cluster a file whose pool has a specification such as {GPU_SPECIFICATION}"
    try:
        name = names.find(
            written, catalog("gpus"), code=code, what="GPU", otherwise=own, list_all=True
        )
    except PydanticCustomError as error:
        raise refuse(error.type, error.message(), fix_of(error), path="gpus") from None
    number = int(count) * int(per_node or 1)
    if not number:
        raise _invalid(f"{quote(entry)} has no GPUs", "Give at least one, or leave it out.")
    if per_node and int(per_node) > RACK_GPUS:
        raise _invalid(f"{quote(entry)} has {per_node} GPUs in a node", _FORM)
    return Gpus(name, number, int(per_node or _usual(name).gpus))


def check_precision(kinds: Sequence[Gpus], precision: str) -> None:
    """Refuse a number format that some of the GPUs lack; raises `InputError`."""
    # Block scaling came with the generation that has 4-bit products.
    peak = {"fp8": "peak_8bit", "mxfp8": "peak_4bit", "nvfp4": "peak_4bit"}.get(precision)
    for kind in kinds if peak else ():
        figures = look_up("gpus", kind.name)
        if peak not in figures or (precision == "nvfp4" and is_amd(kind.name)):
            able = "bf16 or fp8" if "peak_8bit" in figures else "bf16"
            others = f", or leave {kind.name} out: a job has one precision" * (len(kinds) > 1)
            message = f"the catalog has no {precision} matrix products for {kind.name}"
            raise refuse("choice-unsupported", message, f"Train in {able}{others}.", "precision")


def cluster_of(kinds: Sequence[Gpus]) -> dict[str, Any]:
    """Return the field `cluster` of an instance. Pools with NICs of one protocol share a fabric."""
    pools: list[dict[str, Any]] = []
    for kind in kinds:
        family = kind.name.removeprefix("RTX-").partition("-")[0].lower()
        name = f"rtx{family}" if kind.name.startswith("RTX") else family
        nodes, rest = divmod(kind.number, kind.per_node)
        for pool_nodes, per_node in ((nodes, kind.per_node), (1, rest)):
            if pool_nodes and per_node:
                taken = sum(pool["name"].partition("_")[0] == name for pool in pools)
                own = f"{name}_{taken + 1}" if taken else name
                pools.append({"name": own, **_pool(kind, pool_nodes, per_node)})
    if len({pool["nics"][0]["fabric"] for pool in pools}) > 1:
        for pool in pools:
            if pool["nics"][0]["fabric"] != _FABRICS["tcp"]:
                pool["nics"].append(_nic(SHARED_ETHERNET, 1))
    return {"pools": pools}


def pool_with(site: Mapping[str, Any], kind: Gpus) -> Pool:
    """Return the pool of a valid cluster description that has these GPUs; raises `InputError`."""
    given = site.get("pools") or cluster_fields_of(site["base"])["pools"]
    pools = [x for x in map(Pool.model_validate, given) if site.get("pool") in (None, x.name)]
    pools = [x for x in pools if kind.name in names.matches(x.gpu.name, catalog("gpus"))]
    if len(pools) != 1:
        fix = "Beside --cluster, name the GPU of exactly one pool; its field `pool` selects one."
        raise _invalid(f"the cluster has {len(pools)} pools of {kind.name}", fix)
    return pools[0]


def resized(site: Mapping[str, Any], kinds: Sequence[Gpus]) -> dict[str, Any]:
    """Return the field `cluster` for so many GPUs of one of its pools; raises `InputError`."""
    kind, pool = kinds[0], pool_with(site, kinds[0])
    nodes, rest = divmod(kind.number, pool.gpus_per_node)
    if rest or len(kinds) > 1 or kind.per_node not in (kind.usual.gpus, pool.gpus_per_node):
        message = "beside --cluster, the GPUs must be whole nodes of one pool"
        raise _invalid(message, f"Give a multiple of {pool.gpus_per_node} {kind.name}.")
    if pool.hosts and nodes > len(pool.hosts):  # Nodes that are yet to be rented have no names.
        if any(site.get("fabrics", {}).get(nic.fabric, {}).get("hosts") for nic in pool.nics):
            held = len(pool.hosts) * pool.gpus_per_node
            message = f"the fabric holds {held:,} GPUs of `{pool.name}`, not {kind.number:,}"
            raise _invalid(message, f"Give at most {held:,}, or describe a larger fabric.")
        grown = pool.model_dump(mode="json", exclude_unset=True, exclude={"hosts"})
        site = {**site, "pools": [grown | {"nodes": nodes}], "links": [], "groups": {}}
    return {**site, "pool": pool.name, "nodes": nodes}


def _pool(kind: Gpus, nodes: int, per_node: int) -> dict[str, Any]:
    usual = kind.usual
    pool: dict[str, Any] = {"gpu": kind.name, "nodes": nodes, "gpus_per_node": per_node}
    if usual.is_in_rack and nodes > 1:
        gpus = nodes * per_node
        is_whole = gpus <= RACK_GPUS or gpus % RACK_GPUS == 0
        pool["nodes_per_domain"] = max((RACK_GPUS if is_whole else RACK_GPUS_IN_USE) // per_node, 1)
    nics = -(-usual.nics * per_node // usual.gpus)
    return pool | {"nics": [_nic(usual.profile, nics)]}


def _nic(profile: str, count: int) -> dict[str, Any]:
    fabric = _FABRICS[look_up("nics", profile)["protocol"]]
    return {"fabric": fabric, "profile": profile, "count": count}


def _invalid(message: str, fix: str) -> InputError:
    return refuse("gpus-invalid", message, fix, path="gpus")
