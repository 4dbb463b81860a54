"""Links of different speeds: the baseline is the better of plain and weighted ECMP."""

import re

import numpy as np
import pytest
from repeats import repeated

import planner as pl
from planner.models.base.errors import InputError
from planner.solvers.flow_splitting.baselines.queue_pairs import tune_queue_pairs

LEAVES = 3


def load(rates, sizes, routes="per_target_or_ecmp", lanes=1, **topology):
    """Each leaf sends flows of `sizes` GB to the next, over spines of `rates` GB/s."""
    hosts = len(sizes)
    groups = [{"count": 1, "link_rate": f"{rate} GB/s", "parallel_links": lanes} for rate in rates]
    fabric = {"kind": "leaf_spine", "leaves": LEAVES, "spine_groups": groups}
    fabric |= {"hosts_per_leaf": hosts, "nic_rate": "100 GB/s", **topology}
    flows = [
        {
            "from": f"host{host}",
            "to": f"host{(host + hosts) % (LEAVES * hosts)}",
            "size": f"{sizes[host % hosts]} GB",
        }
        for host in range(LEAVES * hosts)
    ]
    workload = {"flows": flows, "routes": routes}
    return pl.load({"problem": "flow_splitting", "topology": fabric, "workload": workload})


def balls_in_bins(rates, sizes, count, weights):
    """Return the mean time of the busiest uplink; each downlink has the load of one uplink."""
    shares = np.divide(weights, np.sum(weights))
    balls = np.random.default_rng(0).multinomial(count, shares, (4_000, LEAVES, len(sizes)))
    loads = np.einsum("dlfs,f->dls", balls, np.divide(sizes, count))
    return (loads / rates).max(axis=(1, 2)).mean()


@repeated("seed", range(30), quick=2, in_ci=8)
def test_the_tuned_time_is_the_better_of_two_plain_simulations(seed):
    rng = np.random.default_rng(seed)
    rates = np.r_[1, rng.choice([2, 4]), rng.choice([1, 2, 4], 2)]
    # Equal flows are counted, and others are hashed one by one.
    sizes = rng.integers(1, 4, 6) if seed % 2 else np.full(6, 2)
    lanes = 1 + seed // 2 % 2
    tuning = tune_queue_pairs(load(rates, sizes, lanes=lanes))

    link_rates = rates.repeat(lanes)
    weighted = balls_in_bins(link_rates, sizes, tuning.count, link_rates)
    plain = balls_in_bins(link_rates, sizes, tuning.plain.count, np.ones(len(link_rates)))
    # With parallel links, the spine hashes again, which the simulation leaves out.
    error = 0.02 if lanes == 1 else 0.1
    assert tuning.time == pytest.approx(min(weighted, plain), rel=error)
    assert tuning.plain.time == pytest.approx(plain, rel=error)


@pytest.mark.parametrize("sizes", [[2, 2, 2, 2], [1, 2, 2, 3]])
def test_a_spine_that_is_down_gets_no_weight(sizes):
    failed = [{"leaf": f"leaf{leaf}", "spine": "spine0"} for leaf in range(LEAVES - 1)]
    tuning = tune_queue_pairs(load([8, 1, 3], sizes, failed_links=failed))
    assert tuning.time == pytest.approx(balls_in_bins([1, 3], sizes, 16, [1, 3]), rel=0.02)


def test_the_times_of_jobs_are_those_of_the_weighted_hash():
    data = load([1, 3], [2, 2, 2, 2]).data()
    flows = data["workload"].pop("flows")
    data["workload"]["jobs"] = [
        {"name": "a", "flows": flows[::2]},
        {"name": "b", "flows": flows[1::2]},
    ]
    tuning = tune_queue_pairs(pl.load(data))
    assert tuning.job_times.max() == pytest.approx(tuning.time, rel=0.1)


def test_weights_that_gain_nothing_are_left_out():
    assert not tune_queue_pairs(load([100, 200], [1, 1], nic_rate="1 GB/s")).is_weighted


def test_the_answer_names_the_weights_and_its_baseline_can_be_solved():
    instance = load([1, 3], [2, 2, 2, 2])
    result, tuning = pl.solve(instance), tune_queue_pairs(instance)
    assert result.value == pytest.approx(2)
    assert "than bandwidth-weighted ECMP" in result.headline
    assert result.performance.baseline.note == "16 queue pairs"
    others = {each.name: each.value for each in result.performance.other_baselines}
    plain = tuning.plain
    assert others == {"unweighted ECMP": plain.time, "default ECMP": plain.times[1].mean}
    assert not result.performance.baseline.is_advised

    tuned = pl.solve(instance, result.performance.baseline.method)
    assert tuned.headline.startswith("Hash 12 flows with bandwidth-weighted ECMP")
    assert tuned.baselines["ecmp"].objective.value == pytest.approx(tuning.time, rel=0.02)


@repeated("routes", ["per_target_or_ecmp", "per_target"], quick=1, in_ci=2)
def test_weights_are_advised_where_they_beat_the_plan(routes):
    result = pl.solve(load([2, 2, 3, 3, 4], [8], routes))
    assert result.performance.baseline.is_advised
    assert result.headline.startswith("Weight ECMP by link bandwidth and set `NCCL_IB_QPS_PER")


@pytest.mark.exhaustive
def test_the_export_and_the_plot_show_the_weighted_baseline(tmp_path):
    from planner.pictures import link_loads

    instance = load([1, 3], [2, 2, 2, 2])
    pl.export(pl.solve(instance), "nccl-env", tmp_path / "nccl.sh")
    assert "under bandwidth-weighted ECMP" in (tmp_path / "nccl.sh").read_text()
    typical = link_loads._tuned_ecmp(instance, 0, "tuned ECMP").links.max_time
    assert typical == pytest.approx(tune_queue_pairs(instance).time, rel=0.1)


@pytest.mark.parametrize(("rates", "value"), [([1, 1], True), ([1, 2], "by rate")])
def test_an_invalid_or_inapplicable_weighted_option_is_refused(rates, value):
    with pytest.raises(InputError, match="option-value"):
        pl.solve(load(rates, [1]), "ecmp", options={"weighted": value})


def time_with_path_weights(up, down, sizes, count):
    """Return the mean time of the busiest link, from the rates up and down[leaf, spine]."""
    rng = np.random.default_rng(0)
    link_times = []
    for source in range(LEAVES):
        # The links of these paths carry only the flows from this leaf to the next.
        rates = np.minimum(up[source], down[(source + 1) % LEAVES])
        balls = rng.multinomial(count, rates / rates.sum(), (4_000, len(sizes)))
        link_times.append(np.divide(sizes, count) @ balls / rates)
    return np.max(link_times, axis=(0, 2)).mean()


@repeated("seed", range(40), quick=1, in_ci=12)
def test_tuned_ecmp_weights_each_path_by_its_slower_link(seed):
    rng = np.random.default_rng(seed)
    rates = [8, 8, 8, 8] if seed % 4 < 2 else [8, 8, 4, 4]
    sizes = rng.integers(1, 4, 6) if seed % 2 else np.full(6, 2)
    up, down = np.tile(rates, (2, LEAVES, 1))
    overrides = []
    for leaf in rng.permutation(LEAVES)[:2]:
        spine = rng.integers(len(rates))
        up[leaf, spine], down[leaf, spine] = rng.permutation([2, rng.choice([2, 8])])
        link = {"leaf": f"leaf{leaf}", "spine": f"spine{spine}"}
        link |= {"up_rate": f"{up[leaf, spine]} GB/s", "down_rate": f"{down[leaf, spine]} GB/s"}
        overrides.append(link)

    tuning = tune_queue_pairs(load(rates, sizes, link_overrides=overrides))
    expected = time_with_path_weights(up, down, sizes, tuning.count)
    assert tuning.time == pytest.approx(expected, rel=0.03)


def test_a_failed_parallel_link_lowers_the_weight_of_its_spine_at_other_leaves():
    failed = [{"leaf": "leaf1", "spine": "spine0", "links": 3}]
    tuning = tune_queue_pairs(load([1, 1], [2] * 12, lanes=4, failed_links=failed))
    # A uniform hash sends half of the 24 GB for leaf1 over the remaining link, instead of a fifth.
    assert tuning.plain.time == pytest.approx(12, rel=0.05)
    assert 24 / 5 < tuning.time < 7


@pytest.mark.exhaustive
def test_the_export_quotes_the_simulated_ends_of_several_jobs(tmp_path):
    data = load([1, 3], [1, 2, 5, 9], nic_rate="2 GB/s").data()
    flows = data["workload"].pop("flows")
    data["workload"]["jobs"] = [
        {"name": "a", "flows": flows[::2]},
        {"name": "b", "flows": flows[1::2]},
    ]
    result = pl.solve(data)
    pl.export(result, "nccl-env", tmp_path / "nccl.sh")
    text = (tmp_path / "nccl.sh").read_text()

    planned = float(re.search(r"The plan takes ([\d.]+) s", text)[1])
    hashed = float(re.search(r": ([\d.]+) s .*, set below", text)[1])
    assert planned == pytest.approx(max(result.metrics["job_times"]), rel=0.01)
    assert hashed / planned == pytest.approx(result.performance.baseline.gain, rel=0.01)
