"""The `topology.links` of a containerlab file, in the brief or the extended form."""

# The first link has the brief form, and the second the extended form:
#
#     topology:
#       nodes:
#         leaf1: {kind: nokia_srlinux}
#         gpu1: {kind: linux}
#       links:
#         - endpoints: [leaf1:e1-1, gpu1:eth1]
#         - endpoints: [{node: leaf1, interface: e1-2}, {node: gpu1, interface: eth2}]

from pathlib import Path
from typing import Any

from planner.formats.accounting import note
from planner.formats.fabrics.ethernet import ETHERNET_OPTIONS, data_at_one_rate, port_of
from planner.formats.fabrics.importer import PROBLEMS
from planner.formats.fabrics.links import Link, merge_ends
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData
from planner.loading.documents.places import Spot
from planner.loading.documents.yaml_reader import read_yaml
from planner.loading.words import fold, in_lines, quote
from planner.models.base.errors import InputError
from planner.models.descriptions.expansion import given_at

FORMAT = Format(
    name="containerlab",
    summary="The links of a containerlab topology, `NAME.clab.yml`.",
    problems=PROBLEMS,
    suffixes=(".yml", ".yaml"),
    read="planner.formats.flow_splitting.containerlab:read",
    signature="planner.formats.flow_splitting.containerlab:signature",
    options=ETHERNET_OPTIONS,
    required=("rate",),
)

_LAB_HOST_NAMES = {"host", "mgmt-net", "macvlan"}
"""Reserved node names for the machine that runs the lab."""
_GENERIC_KINDS = ("", "linux", "genericvm", "extcontainer", "k8skind", "freebsd", "openbsd")
"""Kinds of node that may be servers or switches; any other kind is taken to be a switch.

They are spelt as `_kind` returns them, so `generic_vm` is `genericvm`.
"""
_FIX = "List `topology.links` as `- endpoints: [leaf1:e1-1, gpu1:eth1]`; render a template first."


def signature(sample: Sample) -> Match:
    """Match a topology whose links have endpoints."""
    # The keys may be written as in YAML, `topology:`, or as in JSON, `"topology":`.
    return Match.of(sample.has(r'\btopology"? *:') and sample.has(r'\bendpoints"? *:'))


def read(source: Path, options: Options) -> InstanceData:
    """Return a cluster description or an instance; raises `InputError` with the first error."""
    file = Source(source)
    try:
        reading = read_yaml(file.text)
        repeated_keys = [finding for finding in reading.findings if finding.code == "duplicate-key"]
        if repeated_keys:
            raise InputError(repeated_keys)
    except InputError as error:
        first = error.findings[0]
        file.stop("import-syntax", first.message, _FIX, line=first.line)

    # `given_at` returns the value at a dotted path of keys, or `None`.
    topology = given_at(reading.data, "topology")
    positions = reading.scan()
    nodes = given_at(topology, "nodes")
    link_entries = given_at(topology, "links")
    if not isinstance(nodes, dict) or not isinstance(link_entries, list):
        file.stop("import-syntax", "`topology` needs `nodes` and `links`", _FIX)

    links = _read_links(file, link_entries, nodes, positions)
    note("Only the links' endpoints and the nodes' kinds are used.", is_warning=False)

    is_switch = {name: True for name in nodes if _kind(topology, nodes[name]) not in _GENERIC_KINDS}
    cables, _ = merge_ends(file, links)  # A cable that is listed from both ends counts once.
    return data_at_one_rate(file, cables, options, is_switch)


def _read_links(
    file: Source, entries: list[Any], nodes: dict[str, Any], positions: Spot
) -> list[Link]:
    """Return the links between two nodes of the lab; `positions` locates values in the text."""
    links = []
    skipped_lines = []
    for index, entry in enumerate(entries):
        position, _ = positions.find(("topology", "links", index))
        line = position.place.line

        endpoints = given_at(entry, "endpoints")
        ends = [_node_and_port(end) for end in endpoints] if isinstance(endpoints, list) else []
        unknown_nodes = {node for node, _ in ends if node not in nodes}

        # A link may have only one end in the lab. The extended form then has the key `endpoint`,
        # in the singular, and the brief form has a reserved name at the other end.
        leaves_lab = given_at(entry, "endpoint") or unknown_nodes & _LAB_HOST_NAMES
        if leaves_lab:
            skipped_lines.append(line)
        elif len(ends) != 2 or not all(port for _, port in ends):
            file.stop("import-syntax", "the link does not have two ports", _FIX, line=line)
        elif unknown_nodes:
            message = f"there is no node {quote(min(unknown_nodes))}"
            file.stop("import-reference", message, "Add it to `topology.nodes`.", line=line)
        else:
            # The speed is left empty here, and is later taken from the option `rate`.
            near, far = ends
            links.append(Link(port_of(*near), port_of(*far), speed="", line=line))

    if skipped_lines:
        note(f"Left out as links that leave the lab: {in_lines(skipped_lines, 20)}.")
    return links


def _kind(topology: Any, node: Any) -> str:
    """Return a node's own, group's or default kind, without case and punctuation."""
    group_kind = given_at(topology, f"groups.{given_at(node, 'group')}.kind")
    kind = given_at(node, "kind") or group_kind or given_at(topology, "defaults.kind") or ""
    return fold(str(kind))


def _node_and_port(endpoint: object) -> tuple[str, str]:
    """Return the node and the port of an endpoint in either form; a missing port is empty."""
    if isinstance(endpoint, dict):
        return str(endpoint.get("node")), str(endpoint.get("interface") or "")
    node, _, port = str(endpoint).partition(":")
    return node, port
