"""The topology labels of Kubernetes nodes as groups of nodes."""

from collections import Counter
from pathlib import Path

from pydantic import AliasPath, BaseModel, Field

from planner.formats.accounting import note, note_unused_keys
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.rank_placement.trees.cloud import CLOUD_OPTIONS, Node, cloud_data, only
from planner.formats.sample import Match, Sample
from planner.formats.source import Source, whole
from planner.formats.yaml_writer import InstanceData
from planner.loading.words import choices, quote
from planner.models.base.record import Name

FORMAT = Format(
    name="kubernetes-nodes",
    summary="The topology labels in `kubectl get nodes -o json` or `-o yaml`, as groups of nodes.",
    problems=("rank_placement",),
    suffixes=(".json", ".yaml"),
    read="planner.formats.rank_placement.kubernetes_nodes:read",
    signature="planner.formats.rank_placement.kubernetes_nodes:signature",
    options=CLOUD_OPTIONS
    | {"labels": "label keys from the top level down, with commas (default: those of the cloud)"},
)
_SCHEMES = (
    [f"fabric.topograph.run/tier-{tier}" for tier in reversed(range(8))],
    [f"network.topology.nvidia.com/{x}" for x in ("datacenter", "core", "spine", "block", "leaf")],
    [f"topology.k8s.aws/network-node-layer-{layer}" for layer in range(1, 8)],
    ["cloud.google.com/gce-topology-block", "cloud.google.com/gce-topology-subblock"],
    [f"oci.oraclecloud.com/rdma.{x}_id" for x in ("hpc_island", "network_block", "local_block")],
    ["oci.oraclecloud.com/host.network_block_id", "oci.oraclecloud.com/host.rack_id"],
)
"""The label keys of each provider, from the top level down."""
_DOMAINS = (
    "nvidia.com/gpu.clique",
    "accelerator.topograph.run/domain",
    "network.topology.nvidia.com/accelerator",
)
_ZONE = "topology.kubernetes.io/zone"
_MACHINE = "node.kubernetes.io/instance-type"
_PRODUCT = "nvidia.com/gpu.product"
_FIX = "Save the whole output of `kubectl get nodes -o json`."
_SIZE_FIX = (
    "Select the GPU nodes with `kubectl get nodes -l LABEL=VALUE -o json`, or drop the lists of "
    "images with `jq -c 'del(.items[].status.images)'`."
)


class _Node(BaseModel, defer_build=True):
    name: Name = Field(validation_alias=AliasPath("metadata", "name"))
    labels: dict[str, object] = Field({}, validation_alias=AliasPath("metadata", "labels"))
    is_cordoned: bool = Field(False, validation_alias=AliasPath("spec", "unschedulable"))
    capacity: dict[str, object] = Field({}, validation_alias=AliasPath("status", "capacity"))
    allocatable: dict[str, object] = Field({}, validation_alias=AliasPath("status", "allocatable"))
    taints: list[dict[str, object]] | None = Field([], validation_alias=AliasPath("spec", "taints"))
    states: list[dict[str, object]] = Field([], validation_alias=AliasPath("status", "conditions"))

    def label(self, key: str) -> str:
        return "" if self.labels.get(key) is None else str(self.labels[key]).strip()

    def is_usable(self) -> bool:
        ready = [str(each.get("status")) for each in self.states if each.get("type") == "Ready"]
        return not self.is_cordoned and ready in ([], ["True"])

    def keeps_pods(self) -> bool:
        return all(each.get("effect") != "NoExecute" for each in self.taints or ())

    def gpus(self) -> int:
        usable = self.allocatable or self.capacity
        return sum(whole(str(n)) or 0 for key, n in usable.items() if key.endswith("/gpu"))


class _List(BaseModel, defer_build=True):
    items: tuple[_Node, ...]
    next_page: str | None = Field(None, validation_alias=AliasPath("metadata", "continue"))


def signature(sample: Sample) -> Match:
    """Match a list of nodes."""
    return Match.of(sample.has(r"""\bkind"?\s*:\s*["']?Node(List)?\b""") and sample.has("metadata"))


def read(source: Path, options: Options) -> InstanceData:
    """Return a cluster description or a `rank_placement` instance; raises `InputError`."""
    file = Source(source, _SIZE_FIX)
    listed = file.record(_List, file.document(_FIX), _FIX)
    if listed.next_page:
        message = "this is only one page of the nodes"
        file.stop("import-count", message, _FIX, path="metadata.continue")
    items = only(listed.items, _Node.is_usable, "are cordoned or not ready")
    if "hosts" not in options:  # The job may tolerate the taint of a dedicated pool.
        items = only(items, _Node.keeps_pods, "have a NoExecute taint and are not in `hosts`")
    elif tainted := [item.name for item in items if not item.keeps_pods()]:
        note(f"warning: `hosts` may select nodes with a NoExecute taint: {choices(tainted)}")
    if any(key.endswith("/gpu") for x in listed.items for key in x.capacity | x.allocatable):
        items = only(items, _Node.gpus, "have no allocatable GPUs")
    if not items:
        fix = f"{_FIX} The option `hosts` admits tainted nodes."
        file.stop("import-count", "the file has no node that is ready for a GPU job", fix)
    present = Counter(key for item in items for key in item.labels if item.label(key))
    domain = max(_DOMAINS, key=present.__getitem__)
    scheme = max(_SCHEMES, key=lambda keys: max(present[key] for key in keys))
    keys = options.text("labels", "").replace(",", " ").split()
    keys = keys or [key for key in scheme if present[key]] or [domain]
    if absent := [key for key in keys if not present[key]]:
        what = f"the label {quote(absent[0])}" if "labels" in options else "known topology labels"
        fix = f"Give `--option labels=TOP,...,LEAF`, from {choices(present, most=60)}."
        raise options.refuse("labels", f"no node has {what}", fix)
    items = only(items, lambda item: any(map(item.label, keys)), "have no topology labels")
    if present[_ZONE] and "labels" not in options:
        keys.insert(0, _ZONE)
    note(f"Levels from the top: {choices(keys, len(keys))}.", is_warning=False)
    unused = present.keys() - {*keys, domain, _MACHINE, _PRODUCT}
    note_unused_keys(sorted(unused), "Labels", is_warning=False)
    if partial := [item.name for item in items if not all(map(item.label, keys))]:
        note(f"A missing label is read as the group `unknown`: {choices(partial)}.")
    nodes = []
    for item in items:
        path = tuple(item.label(key) or "unknown" for key in keys)
        gpu = item.label(_PRODUCT)
        machine = item.label(_MACHINE) or gpu
        nodes.append(Node(item.name, path, machine, item.label(domain), gpu, item.gpus()))
    return cloud_data(file, nodes, options)
