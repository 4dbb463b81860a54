"""Exports and plots state the times of the answer, which advises what can be exported."""

import pytest

import planner as pl
from planner.api.answer import answer_of
from planner.pictures.link_loads import compared_loads
from planner.results.performance import advised_exports

FABRIC = {"leaves": 2, "hosts_per_leaf": 4, "nic_rate": "100G"}
RING = {"operation": "all_reduce", "size": "1 MB", "placement": "striped"}
JOBS = [
    {"name": f"job{first}", "collective": RING | {"ranks": 4, "offset": first}} for first in (0, 4)
]


def solved(spines, **workload):
    return pl.solve(
        {"problem": "flow_splitting", "topology": FABRIC | spines, "workload": workload}
    )


@pytest.mark.exhaustive
@pytest.mark.parametrize("workload", [{"collective": RING}, {"jobs": JOBS}])
def test_every_view_has_the_times_of_the_table(workload, tmp_path):
    result = solved({"spines": 4, "link_rate": "100G"}, routes="per_target", **workload)
    times = {cells[0]: cells[-2] for cells in answer_of(result).comparison.rows}
    assert compared_loads(result).totals == {
        "plan": times["this plan"],
        "tuned ECMP": times["tuned ECMP"],
    }

    for name, options in (("nccl-env", {}), ("frr-policy", {"example": True})):
        files = pl.export(result, name, tmp_path / name, options=options)
        text = "".join(file.read_text() for file in files)
        assert times["this plan"] in text
        assert times["tuned ECMP"] in text


@pytest.mark.exhaustive
def test_routes_are_advised_where_only_weighted_ecmp_is_as_fast():
    groups = [{"count": 1, "link_rate": rate} for rate in ("50G", "800G")]
    collective = {"operation": "all_to_all", "size": "1 GB"}
    result = solved({"spine_groups": groups}, routes="per_target", collective=collective)
    assert result.performance.baseline.description == "bandwidth-weighted ECMP"
    assert result.performance.gain < 1.05
    assert advised_exports(result) == ["frr-policy"]


@pytest.mark.exhaustive
def test_variables_for_weighted_ecmp_state_the_time_without_weights(tmp_path):
    groups = [{"count": 1, "link_rate": rate} for rate in ("50G", "400G")]
    result = solved({"spine_groups": groups}, collective=RING | {"size": "1 GB"})
    (file,) = pl.export(result, "nccl-env", tmp_path / "nccl.sh")
    text = file.read_text()
    assert "need weights in the switches" in text

    # Half of a leaf's four flows of 1.75 GB take the link of 50 Gbit/s.
    milliseconds = text.partition("alone, ECMP takes ")[2].partition(" ms")[0]
    assert float(milliseconds) == pytest.approx(560, rel=0.1)


@pytest.mark.exhaustive
def test_the_gain_of_jobs_says_that_it_omits_a_notable_start_up():
    jobs = [job | {"collective": job["collective"] | {"size": "500 kB"}} for job in JOBS]
    result = solved({"spines": 4, "link_rate": "100G"}, routes="per_target", jobs=jobs)
    assert "without start-up, the last job finishes" in result.headline
    planned = result.headline.partition("with start-up, it takes ")[2].partition(" us")[0]
    assert float(planned) == pytest.approx(result.value * 1e6 + 20.4, abs=0.6)
    hashed = result.headline.partition(" against about ")[2].partition(" us")[0]
    ecmp = result.performance.baseline.value
    assert float(hashed) == pytest.approx(ecmp * 1e6 + 20.4, rel=0.1)
    assert dict(answer_of(result).metrics)["job job0"].endswith("start-up adds 20.4 us")


def two_all_reduces(*sizes):
    """Return the answer for jobs of 64 H100 each; their start-up takes 0.3 to 0.5 ms."""
    pool = {"name": "gpus", "nodes": 16, "gpu": "H100"}
    pool["nics"] = [{"fabric": "eth", "profile": "RoCE-400", "count": 8}]
    fabric = {"kind": "leaf_spine", "leaves": 8, "spines": 8, "link_rate": "400 Gbit/s"}
    ring = {"operation": "all_reduce", "ranks": 64}
    jobs = [
        {"name": f"job{index}", "collective": ring | {"size": size, "offset": 64 * index}}
        for index, size in enumerate(sizes)
    ]
    data = {"problem": "flow_splitting", "cluster": {"pools": [pool], "fabrics": {"eth": fabric}}}
    return pl.solve(data | {"workload": {"routes": "per_target", "jobs": jobs}})


@pytest.mark.exhaustive
def test_advice_against_a_plan_states_the_gain_with_start_up():
    """The transfers take 21.9 and 29.8 us, and the start-up 339 us."""
    headline = two_all_reduces("4 MB", "4 MB").headline
    percent = headline.partition("with start-up, the plan is ")[2].partition(" %")[0]
    assert float(percent) == pytest.approx(100 * (29.8 - 21.9) / (21.9 + 339), abs=0.5)


@pytest.mark.exhaustive
def test_the_end_with_start_up_includes_that_of_a_long_job():
    assert "with start-up, it takes 5.90 ms" in two_all_reduces("4 MB", "1 GB").headline
