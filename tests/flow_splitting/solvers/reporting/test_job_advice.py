"""Law: the advice on concurrent jobs agrees with their times under max-min fair sharing."""

import re
from collections import Counter

import numpy as np
import pytest
from repeats import repeated

import planner as pl
from planner.api.answer import answer_of

HOSTS_PER_LEAF = 6
LINK_RATE = 2.0
"""In GB/s, and twice the rate of a NIC."""


def seeded_jobs(seed):
    """Return the flows (source, target, GB) of a job with a few large flows, and of two others."""
    rng = np.random.default_rng(seed)
    left = rng.permutation(HOSTS_PER_LEAF).tolist()
    right = (HOSTS_PER_LEAF + rng.permutation(HOSTS_PER_LEAF)).tolist()
    jobs = [[(left[k], right[k], int(rng.integers(8, 13))) for k in range(2)]]
    for first in (2, 4):
        size = int(rng.integers(1, 4))
        jobs.append([(a, b, size) for a in left[first : first + 2] for b in right[2:]])
    return jobs


def solved(jobs, protocol, routes):
    topology = {"kind": "leaf_spine", "leaves": 2, "spines": 2, "hosts_per_leaf": HOSTS_PER_LEAF}
    topology |= {"link_rate": f"{LINK_RATE} GB/s", "nic_rate": "1 GB/s", "protocol": protocol}
    listed = []
    for number, job in enumerate(jobs):
        flows = [{"from": f"host{a}", "to": f"host{b}", "size": f"{size} GB"} for a, b, size in job]
        listed.append({"name": f"j{number}", "flows": flows})
    workload = {"routes": routes, "jobs": listed}
    return pl.solve({"problem": "flow_splitting", "topology": topology, "workload": workload})


def last_end_by_progressive_filling(flows, spines):
    """Return when the last flow ends, if each takes its spine and all share the links fairly."""
    paths = [
        {("nic", a), ("nic", b), ("spine", k)} for (a, b, _), k in zip(flows, spines, strict=True)
    ]
    remaining = {flow: size for flow, (_, _, size) in enumerate(flows)}
    now = 0.0
    while remaining:
        free = {link: LINK_RATE if link[0] == "spine" else 1.0 for path in paths for link in path}
        rates = {}
        while rising := remaining.keys() - rates.keys():
            users = Counter(link for flow in rising for link in paths[flow])
            share, full = min((free[link] / count, link) for link, count in users.items())
            for flow in rising:
                if full in paths[flow]:
                    rates[flow] = share
                    free |= {link: free[link] - share for link in paths[flow]}

        elapsed = min(size / rates[flow] for flow, size in remaining.items())
        now += elapsed
        remaining = {flow: size - elapsed * rates[flow] for flow, size in remaining.items()}
        remaining = {flow: size for flow, size in remaining.items() if size > 1e-9}
    return now


@repeated("seed", range(40), quick=1, in_ci=[*range(7), 17])
@pytest.mark.parametrize(
    ("protocol", "routes"),
    [("roce", "per_target"), ("roce", "per_target_or_ecmp"), ("ib", "per_target")],
)
def test_the_advice_agrees_with_the_times_of_the_jobs(seed, protocol, routes):
    jobs = seeded_jobs(seed)
    result = solved(jobs, protocol, routes)
    baseline = result.performance.baseline
    if baseline is None:  # The plan is ECMP itself.
        assert result.headline.startswith("Leave all flows to ECMP")
        return

    rows = dict(answer_of(result).metrics)
    times = [re.findall(r"([\d.]+) s\b", rows[f"job j{number}"]) for number in range(len(jobs))]
    planned, hashed = np.array(times, dtype=float).T
    assert baseline.gain == pytest.approx(hashed.max() / planned.max(), rel=0.01)
    if (planned >= hashed).all():
        assert baseline.is_advised
        assert "the plan makes no job faster" in result.headline
    if (planned / hashed).max() > 1.06:
        assert "the plan slows" in result.headline
    if count := re.search(r"plan slows (\d+) jobs", result.headline):
        assert int(count[1]) == (planned > hashed).sum()

    if (result.plan.spine >= 0).all():
        flows = [flow for job in jobs for flow in job]
        spines = result.plan.spine[np.argsort(result.plan.flow)].tolist()
        assert baseline.planned == pytest.approx(last_end_by_progressive_filling(flows, spines))


@pytest.mark.parametrize(("protocol", "advice"), [("roce", "ECMP"), ("ib", "the static routes")])
def test_jobs_that_cannot_collide_need_no_plan(protocol, advice):
    result = solved([[(0, 6, 4)], [(1, 7, 2)]], protocol, "per_target")
    assert result.performance.baseline.is_advised
    assert result.headline.startswith(f"Keep {advice}")
    assert result.headline.endswith("the plan makes no job faster.")


def test_the_advice_against_a_replayed_plan_does_not_reject_all_pinning():
    result = solved([[(0, 6, 4)], [(1, 7, 2)]], "roce", "per_target")
    assert "instead of pinning" not in result.headline
    assert "instead of deploying this plan" in result.headline
