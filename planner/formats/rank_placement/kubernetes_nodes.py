"""The topology labels of Kubernetes nodes as groups of nodes."""

# An example. Each level of the network is one label, whose value names the node's group.
#
#     kind: List
#     items:
#     - kind: Node
#       metadata:
#         name: gpu1
#         labels:
#           network.topology.nvidia.com/spine: spine1
#           network.topology.nvidia.com/leaf: leaf3
#       status:
#         allocatable: {nvidia.com/gpu: "8"}

from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from pydantic import AliasPath, BaseModel, Field

from planner.formats.accounting import note, note_unused_keys
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.rank_placement.trees.cloud import CLOUD_OPTIONS, Node, cloud_data, keep_nodes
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
"""Label keys that name a node's NVLink domain."""
_ZONE = "topology.kubernetes.io/zone"
_MACHINE = "node.kubernetes.io/instance-type"
_PRODUCT = "nvidia.com/gpu.product"
_FIX = "Save the whole output of `kubectl get nodes -o json`."
_SIZE_FIX = (
    "Select the GPU nodes with `kubectl get nodes -l LABEL=VALUE -o json`, or drop the lists of "
    "images with `jq -c 'del(.items[].status.images)'`."
)


class _KubernetesNode(BaseModel, defer_build=True):
    """The fields that are read from one item of the file."""

    name: Name = Field(validation_alias=AliasPath("metadata", "name"))
    labels: dict[str, object] = Field({}, validation_alias=AliasPath("metadata", "labels"))
    is_cordoned: bool = Field(False, validation_alias=AliasPath("spec", "unschedulable"))
    capacity: dict[str, object] = Field({}, validation_alias=AliasPath("status", "capacity"))
    allocatable: dict[str, object] = Field({}, validation_alias=AliasPath("status", "allocatable"))
    taints: list[dict[str, object]] | None = Field([], validation_alias=AliasPath("spec", "taints"))
    states: list[dict[str, object]] = Field([], validation_alias=AliasPath("status", "conditions"))

    def label(self, key: str) -> str:
        """Return the value of a label; empty if it is missing."""
        return "" if self.labels.get(key) is None else str(self.labels[key]).strip()

    def is_usable(self) -> bool:
        """Return whether it is schedulable and ready; without a `Ready` condition, it is ready."""
        ready = [str(state.get("status")) for state in self.states if state.get("type") == "Ready"]
        return not self.is_cordoned and ready in ([], ["True"])

    def keeps_pods(self) -> bool:
        """Return whether it has no taint that evicts running pods."""
        return all(taint.get("effect") != "NoExecute" for taint in self.taints or ())

    def lists_gpus(self) -> bool:
        """Return whether it has a GPU resource, even with a count of zero."""
        return any(key.endswith("/gpu") for key in self.capacity | self.allocatable)

    def gpus(self) -> int:
        """Return the number of usable GPUs, of any vendor."""
        resources = self.allocatable or self.capacity
        counts = [count for key, count in resources.items() if key.endswith("/gpu")]
        return sum(whole(str(count)) or 0 for count in counts)


class _NodeList(BaseModel, defer_build=True):
    """The whole file; `next_page` is set if the API server has more nodes to send."""

    items: tuple[_KubernetesNode, ...]
    next_page: str | None = Field(None, validation_alias=AliasPath("metadata", "continue"))


def signature(sample: Sample) -> Match:
    """Match a list of nodes."""
    # Such as `kind: Node` or `"kind": "NodeList"`.
    return Match.of(sample.has(r"""\bkind"?\s*:\s*["']?Node(List)?\b""") and sample.has("metadata"))


def read(source: Path, options: Options) -> InstanceData:
    """Return a cluster description or a `rank_placement` instance; raises `InputError`."""
    file = Source(source, _SIZE_FIX)
    listed = file.record(_NodeList, file.document(_FIX), _FIX)
    if listed.next_page:
        message = "this is only one page of the nodes"
        file.stop("import-count", message, _FIX, path="metadata.continue")

    items = _usable_nodes(file, listed.items, options)

    # For the NVLink domains, take the label key that most nodes have.
    label_counts = Counter(key for item in items for key in item.labels if item.label(key))
    domain_key = max(_DOMAINS, key=label_counts.__getitem__)
    level_keys = _level_keys(label_counts, domain_key, options)

    items = keep_nodes(
        items, lambda item: any(map(item.label, level_keys)), "have no topology labels"
    )

    # Unless the user chose the labels, the zone is the top level. It is added only now, since a
    # node that has nothing but a zone is left out above.
    if label_counts[_ZONE] and "labels" not in options:
        level_keys.insert(0, _ZONE)

    note(f"Levels from the top: {choices(level_keys, len(level_keys))}.", is_warning=False)
    unused = label_counts.keys() - {*level_keys, domain_key, _MACHINE, _PRODUCT}
    note_unused_keys(sorted(unused), "Labels", is_warning=False)
    if incomplete := [item.name for item in items if not all(map(item.label, level_keys))]:
        note(f"A missing label is read as the group `unknown`: {choices(incomplete)}.")

    nodes = [
        Node(
            name=item.name,
            path=tuple(item.label(key) or "unknown" for key in level_keys),
            machine=item.label(_MACHINE) or item.label(_PRODUCT),
            domain=item.label(domain_key),
            gpu=item.label(_PRODUCT),
            gpus=item.gpus(),
        )
        for item in items
    ]
    return cloud_data(file, nodes, options)


def _usable_nodes(
    file: Source, listed: Sequence[_KubernetesNode], options: Options
) -> list[_KubernetesNode]:
    """Return the nodes that can run a GPU job, with notes on the others."""
    items = keep_nodes(listed, _KubernetesNode.is_usable, "are cordoned or not ready")

    # The option `hosts` selects the job's nodes by name. That job may tolerate their taints.
    if "hosts" not in options:
        items = keep_nodes(
            items, _KubernetesNode.keeps_pods, "have a NoExecute taint and are not in `hosts`"
        )
    elif tainted := [item.name for item in items if not item.keeps_pods()]:
        note(f"warning: `hosts` may select nodes with a NoExecute taint: {choices(tainted)}")

    # If no node lists a GPU resource, the file does not tell which nodes have GPUs.
    if any(item.lists_gpus() for item in listed):
        items = keep_nodes(items, _KubernetesNode.gpus, "have no allocatable GPUs")

    if not items:
        fix = f"{_FIX} The option `hosts` admits tainted nodes."
        file.stop("import-count", "the file has no node that is ready for a GPU job", fix)
    return items


def _level_keys(label_counts: Counter[str], domain_key: str, options: Options) -> list[str]:
    """Return the label key of each level from the top; `label_counts` has the nodes per key."""
    keys = options.text("labels", "").replace(",", " ").split()
    if not keys:
        # Take the provider whose labels most nodes have. Without any, use the NVLink domains.
        scheme = max(_SCHEMES, key=lambda scheme: max(label_counts[key] for key in scheme))
        keys = [key for key in scheme if label_counts[key]] or [domain_key]

    if absent := [key for key in keys if not label_counts[key]]:
        what = f"the label {quote(absent[0])}" if "labels" in options else "known topology labels"
        fix = f"Give the option `labels=TOP,...,LEAF`, from {choices(label_counts, most=60)}."
        raise options.refuse("labels", f"no node has {what}", fix)
    return keys
