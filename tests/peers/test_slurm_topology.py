"""A real slurmctld shows the groups of its `topology.conf`, and `sinfo` its free nodes."""

import pytest

from planner.formats.registry import import_file

from .slurm_cluster import slurm_cluster

TOPOLOGY = """\
switchname=a NODES=r[01-02]-n[1,3] # several brackets
SwitchName=rail0 Nodes=n[1-3],\\
n4 LinkSpeed=5
SwitchName = rail1 Nodes="n[1-4]"
SwitchName=c Nodes=n[5-8]
SwitchName=pod Switches=a,rail[0-1]
SwitchName=top Switches=pod,c
"""
# No slurmd runs: the nodes start as idle, and this timeout keeps them so.
SETTINGS = """\
TopologyPlugin=topology/tree
SlurmdTimeout=0
NodeName=DEFAULT State=IDLE
NodeName=n[1-8] NodeAddr=127.0.0.[1-8]
NodeName=r[01-02]-n[1,3] NodeAddr=127.0.0.[9-12]
PartitionName=gpu Default=YES Nodes=n[2-8]
PartitionName=a_partition_with_a_long_name Nodes=n[1-4],r[01-02]-n[1,3]
PartitionName=empty
"""


@pytest.mark.slow
def test_scontrol_and_sinfo(tmp_path):
    def groups(name, **options):
        return import_file("slurm-topology", tmp_path / name, options)["groups"]

    (tmp_path / "topology.conf").write_text(TOPOLOGY)
    forms = ("", "-l", "-N", "-Nl", "-h", "-Nh")
    with slurm_cluster(tmp_path, SETTINGS) as slurm:
        slurm.run("scontrol", "update", "NodeName=n[3,6]", "State=DRAIN", "Reason=bad cable")
        (tmp_path / "shown").write_text(slurm.run("scontrol", "show", "topology"))
        for form in forms:
            (tmp_path / f"sinfo{form}").write_text(slurm.run("sinfo", *form.split()))
    for level in range(3):
        assert groups("shown", level=level) == groups("topology.conf", level=level)
    leaves = {"a": "r01-n[1,3],r02-n[1,3]", "c": "n[5-8]", "rail0+rail1": "n[1-4]"}
    assert groups("shown", level=0) == leaves
    for form in forms:
        assert groups("shown", sinfo=tmp_path / f"sinfo{form}") == {
            "c": "n[5,7-8]",
            "pod": "n[2,4]",
        }
