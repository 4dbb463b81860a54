"""An all-reduce on two nodes may be a tree, whose bus bandwidth exceeds the network's rate."""

import pytest

import planner as pl

CAVEAT = "NCCL_ALGO=Ring"
INSTANCE = """problem: hierarchical_sharding
topology:
  kind: hierarchy
  levels:
    - {name: gpu, fanout: 4, unit_bandwidth: 300 GB/s}
    - {name: node, fanout: 8, unit_bandwidth: 50 GB/s}
model: {parameters: 1e9, unit_parameters: 0}
"""


def write_log(folder, hosts, *, operation="all_reduce", busbw=40, groups=1, lists_hosts=True):
    """Each letter of `hosts` is the host of one rank; the groups are consecutive ranks."""
    ranks = len(hosts) // groups
    lines = [f"# Collective test starting: {operation}_perf"]
    if lists_hosts:
        for rank, host in enumerate(hosts):
            lines.append(f"# Rank {rank} Group {rank // ranks} Pid 7 on  {host} device 0 [0x07]")

    size = 48_000_000
    passes, pieces, redop = (2, 1, "sum") if operation == "all_reduce" else (1, ranks, "none")
    algbw = busbw * ranks / (passes * (ranks - 1))
    timing = f"{size / algbw / 1e3:.1f} {algbw:.2f} {busbw:.2f} 0"
    lines.append("# size count type redop root time algbw busbw #wrong")
    lines.append(f"{size} {size // 4 // pieces} float {redop} -1 {timing}")
    path = folder / "run.log"
    path.write_text("\n".join(lines) + "\n")
    return path


@pytest.mark.parametrize(
    ("hosts", "settings", "warns"),
    [
        ("aaaabbbb", {}, True),
        ("aaaabbbbccccdddd", {"groups": 2}, True),
        ("aaaabbbb", {"groups": 2}, False),
        ("aaaabbbb", {"operation": "all_gather"}, False),
        ("aaaaaaaa", {}, False),
        ("aabbccdd", {}, False),
        ("ab", {}, False),
    ],
)
def test_only_an_all_reduce_on_two_nodes_is_warned_of(hosts, settings, warns, tmp_path, caplog):
    pl.import_("nccl-tests", write_log(tmp_path, hosts, **settings), {"rate": "50 GB/s"})
    assert (CAVEAT in caplog.text) == warns
    assert ("up to 1.75 times" in caplog.text) == warns


@pytest.mark.parametrize(
    ("hosts", "lists_hosts", "warns"),
    [("aaaabbbb", False, True), ("aaaabbbbcccc", False, False), ("aabbccdd", True, False)],
)
def test_without_hosts_the_instance_gives_the_nodes(hosts, lists_hosts, warns, tmp_path, caplog):
    (tmp_path / "job.yaml").write_text(INSTANCE)
    options = {"instance": tmp_path / "job.yaml", "level": "node", "ranks": len(hosts)}
    pl.import_("nccl-tests", write_log(tmp_path, hosts, lists_hosts=lists_hosts), options)
    assert (CAVEAT in caplog.text) == warns


@pytest.mark.parametrize(("busbw", "fix"), [(80, CAVEAT), (200, "Give the peak bandwidth")])
def test_a_refusal_names_the_tree_if_it_explains_the_excess(busbw, fix, tmp_path):
    with pytest.raises(pl.InputError, match=fix):
        pl.import_("nccl-tests", write_log(tmp_path, "aaaabbbb", busbw=busbw), {"rate": "50 GB/s"})
