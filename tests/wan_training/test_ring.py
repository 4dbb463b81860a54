"""Rings over uneven links, against all orders of the sites and graphs that are known."""

import subprocess
import sys
from itertools import combinations, permutations
from pathlib import Path

import numpy as np
import pytest
from repeats import repeated

import planner as pl
from planner.models.wan_training import check_certificate
from planner.solvers.contract import Budget, Run
from planner.solvers.wan_training.exhaustive import solve

FOUR = Path(__file__).parents[2] / "instances" / "wan_training" / "four_sites.yaml"
GBIT = 1.25e8


def linked(rates, **more):
    pairs = [{"a": a, "b": b, "bandwidth": f"{rate} Gbit/s"} for (a, b), rate in rates.items()]
    return pl.load({**pl.load(FOUR).data(), "link": {"between": pairs, **more}})


@repeated("seed", range(30), quick=10)
def test_the_ring_is_the_best_of_all(seed):
    rng, sites = np.random.default_rng(seed), 2 + seed % 6
    pairs = [(a, b) for a, b in combinations(range(sites), 2) if a == 0 or rng.random() < 0.6]
    rates = {pair: int(rng.integers(1, 8)) for pair in pairs}
    best = max(
        min(rates.get((min(hop), max(hop)), 0) for hop in zip((0, *way), (*way, 0), strict=True))
        for way in permutations(range(1, sites))
    )
    result = pl.solve(linked(rates))
    assert (result.status, result.verified) == ("optimal" if best else "infeasible", True)
    assert best or result.why[0].code == "no-ring"
    assert result.metrics.get("ring_bandwidth", 0) == result.certificate.bandwidth == best * GBIT


@pytest.mark.parametrize(
    ("few", "many", "source"),
    [(5, 7, "enumeration"), (7, 8, "enumeration"), (1, 23, "enumeration"), (2, 20, "solver")],
)
def test_fast_links_between_unequal_halves_make_no_ring(few, many, source):
    rates = {(a, b): 5 if a < few <= b else 1 for a, b in combinations(range(few + many), 2)}
    result = pl.solve(linked(rates), workers=1)
    assert (result.status, result.bound_source) == ("optimal", source)
    assert result.metrics["ring_bandwidth"] == GBIT
    assert pl.verify(result).ok


def test_without_time_to_search_the_sites_reduce_as_listed():
    result = pl.solve(FOUR, "co2", time_limit=1e-6)
    assert (result.plan.ring, result.status) == (tuple("ABCD"), "feasible")
    assert result.certificate.bandwidth == 4 * GBIT


def test_a_ring_that_is_found_late_still_gets_its_schedule():
    assert solve(pl.load(FOUR), Run(Budget(time_limit=100), elapsed=60)).objective == pytest.approx(
        6 / 12.01
    )


@pytest.mark.slow
def test_a_solve_in_a_thread_leaves_ctrl_c_to_the_caller():
    script = f"""
import concurrent.futures, signal, planner
signal.signal(signal.SIGINT, lambda *_: print("caught"))
concurrent.futures.ThreadPoolExecutor().submit(planner.solve, {str(FOUR)!r}).result()
signal.raise_signal(signal.SIGINT)
"""
    assert subprocess.check_output([sys.executable, "-c", script], text=True) == "caught\n"


def test_other_rings_and_a_proof_that_overlooks_one():
    plan = pl.solve(FOUR).plan
    listed, short = (plan.model_copy(update={"ring": tuple(ring)}) for ring in ("ABCD", "ABCC"))
    assert pl.evaluate(FOUR, listed).metrics["ring_bandwidth"] == GBIT
    assert pl.evaluate(FOUR, short).violations[0].code == "ring-broken"
    slow = linked({("A", "C"): 1, ("C", "B"): 1, ("B", "D"): 9, ("D", "A"): 9, ("A", "D"): 0.5})
    assert pl.evaluate(slow, listed).violations[0].where == "no link A - B"
    proof = pl.solve(slow).certificate
    assert proof.bandwidth == GBIT / 2
    assert check_certificate(pl.load(FOUR), proof).violations[0].code == "certificate-value"


@pytest.mark.parametrize("kind", ["variants-csv", "utilisation-csv"])
def test_a_ring_is_an_even_link_of_its_bandwidth(kind, tmp_path):
    even = linked({}, bandwidth="4 Gbit/s", participants=4)
    texts = [
        pl.export(pl.solve(each), kind, tmp_path / "a.csv")[0].read_text() for each in (FOUR, even)
    ]
    assert texts[0] == texts[1]


@pytest.mark.parametrize(
    ("code", "rates", "more"),
    [
        ("loop", {(0, 0): 1}, {}),
        ("link-twice", {(0, 1): 1}, {"bandwidth": "1 Gbit/s"}),
        ("link-twice", {(0, 1): 1, (1, 2): 1}, {"participants": 2}),
        ("sites-too-many", {(at, at + 1): 1 for at in range(64)}, {}),
    ],
)
def test_faults_of_links(code, rates, more):
    with pytest.raises(pl.InputError, match=code):
        linked(rates, **more)


def test_a_table_of_pairs_is_imported_and_loses_no_site(tmp_path):
    path, options = tmp_path / "sites.csv", {"problem": "wan_training"}
    path.write_text(",A,B,C,D\nA,,3,10,5\nB,2,,8,4\nC,10,8,,1\nD,5,4,1,\n")
    assert pl.load(pl.import_("link-matrix", path, options)).link == pl.load(FOUR).link
    path.write_text(",A,B,C\nA,,1,-\nB,1,,-\nC,-,-,\n")
    with pytest.raises(pl.InputError, match="`C` has no link"):
        pl.import_("link-matrix", path, options)
