"""The `topology.links` of a containerlab file, in the brief or the extended form."""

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

_OUTSIDE = {"host", "mgmt-net", "macvlan"}
"""Reserved node names for the machine that runs the lab."""
_ANY_ROLE = ("", "linux", "genericvm", "extcontainer", "k8skind", "freebsd", "openbsd")
"""Kinds of node that are no network operating system."""
_FIX = "List `topology.links` as `- endpoints: [leaf1:e1-1, gpu1:eth1]`; render a template first."


def signature(sample: Sample) -> Match:
    """Match a topology whose links have endpoints."""
    return Match.of(sample.has(r'\btopology"? *:') and sample.has(r'\bendpoints"? *:'))


def read(source: Path, options: Options) -> InstanceData:
    """Return a cluster description or an instance; raises `InputError` with the first error."""
    file = Source(source)
    try:
        reading = read_yaml(file.text)
        if repeated := [each for each in reading.findings if each.code == "duplicate-key"]:
            raise InputError(repeated)
    except InputError as error:
        file.stop("import-syntax", error.findings[0].message, _FIX, line=error.findings[0].line)
    topology, spots = given_at(reading.data, "topology"), reading.scan()
    nodes, entries = given_at(topology, "nodes"), given_at(topology, "links")
    if not isinstance(nodes, dict) or not isinstance(entries, list):
        file.stop("import-syntax", "`topology` needs `nodes` and `links`", _FIX)
    links, outside = [], []
    for at, entry in enumerate(entries):
        line = spots.find(("topology", "links", at))[0].place.line
        written = given_at(entry, "endpoints")
        ends = [_end(each) for each in written] if isinstance(written, list) else []
        unknown = {node for node, _ in ends if node not in nodes}
        if given_at(entry, "endpoint") or unknown & _OUTSIDE:
            outside.append(line)
        elif len(ends) != 2 or not all(port for _, port in ends):
            file.stop("import-syntax", "the link does not have two ports", _FIX, line=line)
        elif unknown:
            message = f"there is no node {quote(min(unknown))}"
            file.stop("import-reference", message, "Add it to `topology.nodes`.", line=line)
        else:
            links.append(Link(port_of(*ends[0]), port_of(*ends[1]), "", line))
    if outside:
        note(f"Left out as links that leave the lab: {in_lines(outside, 20)}.")
    note("Only the links' endpoints and the nodes' kinds are used.", is_warning=False)
    is_switch = {name: True for name in nodes if _kind(topology, nodes[name]) not in _ANY_ROLE}
    return data_at_one_rate(file, merge_ends(file, links)[0], options, is_switch)


def _kind(topology: Any, node: Any) -> str:
    of_group = given_at(topology, f"groups.{given_at(node, 'group')}.kind")
    return fold(
        str(given_at(node, "kind") or of_group or given_at(topology, "defaults.kind") or "")
    )


def _end(written: object) -> tuple[str, str]:
    if isinstance(written, dict):
        return str(written.get("node")), str(written.get("interface") or "")
    node, _, port = str(written).partition(":")
    return node, port
