"""The gain of uneven flows is that of max-min fair sharing, as calculated by hand."""

import pytest

import planner as pl
from planner.results.performance import with_performance
from planner.solvers.flow_splitting.reporting import replay_headline, uneven_flows


def fabric(flows, spines=1, link_rate=1.5, protocol="roce", **workload):
    """Hosts 0 to 5 are below one leaf, and 6 to 11 below the other. NICs send 1 GB/s."""
    topology = {"kind": "leaf_spine", "leaves": 2, "spines": spines, "hosts_per_leaf": 6}
    topology |= {"link_rate": f"{link_rate} GB/s", "nic_rate": "1 GB/s", "protocol": protocol}
    flows = [{"from": f"host{a}", "to": f"host{b}", "size": f"{size} GB"} for a, b, size in flows]
    workload = {"flows": flows} | workload
    return {"problem": "flow_splitting", "topology": topology, "workload": workload}


HELD_BACK = [(0, 6, 4), (1, 7, 1), (2, 8, 1)]
"""Paced, they take 4 s. Unpaced, each sends 1 GB in 2 s, and the first then needs 3 s more."""


@pytest.mark.parametrize("as_job", [False, pytest.param(True, marks=pytest.mark.exhaustive)])
def test_the_plan_and_ecmp_are_both_replayed_and_only_a_job_has_that_objective(as_job):
    data = fabric(HELD_BACK)
    if as_job:
        data["workload"] = {"jobs": [{"name": "only"} | data["workload"]]}
    result = pl.solve(data)
    baseline = result.performance.baseline
    assert (result.value, result.bound) == pytest.approx((5 if as_job else 4, 4))
    assert (baseline.planned, baseline.value) == pytest.approx((5, 5))
    assert baseline.is_advised


@pytest.mark.exhaustive
def test_compare_and_the_export_state_the_replayed_time_with_the_startup(tmp_path):
    data = fabric(HELD_BACK, software_overhead="3 s")
    rows = pl.compare(data, ["lpt", "ecmp"]).rows
    assert [row.replayed.value for row in rows] == pytest.approx([8, 8])

    pl.export(pl.solve(data), "nccl-env", tmp_path / "nccl.env")
    assert (tmp_path / "nccl.env").read_text().count("last flow ends after 8") == 2


@pytest.mark.exhaustive
def test_a_gain_that_fair_sharing_leaves_is_advised():
    """Apart, the flows take 4 s. On one link they take 5.6 s paced, and 5.8 s unpaced."""
    data = fabric([(0, 6, 4), (1, 7, 3)], spines=2, link_rate=1.25)
    result = pl.solve(data | {"limits": {"parts_per_flow": 1}})
    baseline = result.performance.baseline
    assert baseline.planned == pytest.approx(4)
    assert baseline.value == pytest.approx((4 + 5.8) / 2, rel=0.015)
    assert not baseline.is_advised
    assert "under fair sharing" in result.headline


def late_plan(protocol="roce"):
    """Each spine gets the flows of `HELD_BACK`, so the plan takes 4 s paced and 5 s unpaced."""
    flows = HELD_BACK + [(a + 3, b + 3, size) for a, b, size in HELD_BACK]
    return fabric(flows, spines=2, protocol=protocol, splitting="whole")


@pytest.mark.exhaustive
def test_ecmp_is_advised_if_only_paced_senders_gain():
    result = pl.solve(late_plan())
    baseline = result.performance.baseline
    assert baseline.objective > 1.05 * result.value
    assert baseline.planned == pytest.approx(5)
    assert 1 <= baseline.gain < 1.05
    assert baseline.is_advised
    assert replay_headline.PACED not in str(result)


@pytest.mark.exhaustive
def test_static_routes_are_kept_only_if_the_plan_gains_little():
    assert pl.solve(fabric(HELD_BACK, protocol="ib")).headline.startswith("Keep the static routes")
    assert not pl.solve(late_plan("ib")).performance.baseline.is_advised


@pytest.mark.exhaustive
@pytest.mark.parametrize(("limit", "value"), [("MAX_FLOWS", 5), ("MAX_SUBFLOWS", 6)])
def test_a_gain_without_a_replay_assumes_pacing(limit, value, monkeypatch):
    monkeypatch.setattr(uneven_flows, limit, value)
    result = with_performance(pl.solve(late_plan()))
    assert result.performance.baseline.planned == pytest.approx(4)
    assert replay_headline.PACED in " ".join(str(result).split())


@pytest.mark.parametrize("count", [1, 4])
def test_a_flow_within_its_leaf_has_as_many_queue_pairs_as_a_hashed_one(count):
    """Host 0 sends 1 GB of each flow in 2 s. The other 2 GB take 2.5 s on the uplink."""
    instance = pl.load(fabric([(0, 6, 3), (0, 1, 1)], link_rate=0.8))
    assert uneven_flows.ecmp_stretch(instance, count, False) == pytest.approx(4.5 / 4)


@pytest.mark.parametrize(
    ("flows", "is_uneven"),
    [
        ([(0, 6, 1), (1, 7, 1)], False),
        ([(0, 6, 1), (1, 7, 2)], True),
        ([(0, 6, 1), (1, 6, 1), (2, 7, 1)], True),
    ],
)
def test_flows_are_uneven_in_size_or_in_their_number_per_nic(flows, is_uneven):
    assert uneven_flows.has_uneven_flows(pl.load(fabric(flows))) == is_uneven


@pytest.mark.exhaustive
def test_ecmp_without_a_slow_link_is_replayed_on_the_remaining_spine():
    data = fabric(HELD_BACK, spines=2)
    slow_link = {"leaf": "leaf0", "spine": "spine0", "up_rate": "0.1 GB/s"}
    data["topology"]["link_overrides"] = [slow_link]
    assert "ends the last flow after 5" in " ".join(str(pl.solve(data, "lpt")).split())
