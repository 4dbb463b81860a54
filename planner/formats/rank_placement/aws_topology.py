"""The reply of EC2's DescribeInstanceTopology as groups of nodes."""

# An example. `NetworkNodes` lists an instance's switches from the top level down.
#
#     {"Instances": [{"InstanceId": "i-01", "InstanceType": "p5.48xlarge",
#                     "AvailabilityZone": "us-east-1a", "NetworkNodes": ["nn-1", "nn-2", "nn-3"]}]}

import re
from pathlib import Path

from pydantic import BaseModel, Field

from planner.formats.accounting import note, note_unused_keys
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.rank_placement.trees.cloud import CLOUD_OPTIONS, Node, cloud_data
from planner.formats.sample import Match, Sample
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData
from planner.loading.words import choices, quote
from planner.models.base.record import Name

FORMAT = Format(
    name="aws-topology",
    summary="The output of `aws ec2 describe-instance-topology`, as groups of nodes.",
    problems=("rank_placement",),
    suffixes=(".json", ".yaml"),
    read="planner.formats.rank_placement.aws_topology:read",
    signature="planner.formats.rank_placement.aws_topology:signature",
    options=CLOUD_OPTIONS
    | {"names": "a file with an instance ID and its host name or address on each line"},
)
_FIX = "Save the whole output of `aws ec2 describe-instance-topology`, without paging options."


class _Instance(BaseModel, defer_build=True, extra="allow"):
    InstanceId: Name
    InstanceType: str = ""
    AvailabilityZone: Name = "zone"
    NetworkNodes: tuple[Name, ...] = Field(min_length=1, max_length=16)


class _Reply(BaseModel, defer_build=True, extra="allow"):
    Instances: tuple[_Instance, ...]
    NextToken: str | None = None


def signature(sample: Sample) -> Match:
    """Match instances with network nodes."""
    return Match.of(sample.has(r'\bInstanceId"?\s*:') and sample.has(r'\bNetworkNodes"?\s*:'))


def read(source: Path, options: Options) -> InstanceData:
    """Return a cluster description or a `rank_placement` instance; raises `InputError`."""
    file = Source(source)
    reply = file.record(_Reply, file.document(_FIX), _FIX)
    if reply.NextToken:
        file.stop("import-count", "this is only one page of the instances", _FIX, path="NextToken")
    if not reply.Instances:
        file.stop("import-count", "no instance is listed", "Check the region and the filters.")

    unused = (key for record in (reply, *reply.Instances) for key in record.model_extra or ())
    note_unused_keys(unused, is_warning=False)

    names = _host_names([instance.InstanceId for instance in reply.Instances], options)
    nodes = []
    for instance in reply.Instances:
        if instance.InstanceId in names:
            path = (instance.AvailabilityZone, *instance.NetworkNodes)
            nodes.append(Node(names[instance.InstanceId], path, instance.InstanceType))
    return cloud_data(file, nodes, options)


def _host_names(instance_ids: list[str], options: Options) -> dict[str, str]:
    """Return the host name of each instance that has one, from lines such as `i-01 gpu1`."""
    if "names" not in options:
        note(
            "warning: the nodes are named by instance ID; for a host file add the option "
            "`names`, a file with an ID and its host name on each line"
        )
        return {instance: instance for instance in instance_ids}

    file = Source(Path(options.text("names", "")))
    known_ids = set(instance_ids)
    fix = "Write each instance ID once, with its host name or address on the same line."
    names: dict[str, str] = {}
    for line, words in file.lines():
        # The cells may come in any order, and be separated as in CSV, YAML or a printed table.
        cells = dict.fromkeys(re.findall(r'[^\s,;:"|]+', " ".join(words)))
        for instance in known_ids.intersection(cells):
            # The AWS CLI prints `None` for a missing value.
            hosts = [cell for cell in cells if cell not in (instance, "None")]
            if len(hosts) != 1 or (instance in names and names[instance] != hosts[0]):
                file.stop("import-syntax", f"{quote(instance)} needs one name", fix, line=line)
            names[instance] = hosts[0]

    if not names:
        file.stop("import-reference", "the file names none of the instances", fix)
    if unnamed := [instance for instance in instance_ids if instance not in names]:
        note(f"Left out, as {quote(file.name)} does not name them: {choices(unnamed)}.")
    return names
