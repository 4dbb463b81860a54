"""Splitting flows over parallel links: the wrap-around rule and the fewest subflows."""

import itertools
from math import gcd

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from repeats import ALL, repeated

from planner.solvers.flow_splitting.common.heuristics.mcnaughton import (
    split_unit_flows,
    wrap_around,
)

SIZES = st.lists(st.integers(1, 9).map(float), min_size=1, max_size=5)


def assert_fits(size, room, pieces):
    """Check that pieces serve every flow, keep to the room, and meet on no link twice."""
    item, link, amount = pieces
    assert (amount > 0).all()
    assert np.bincount(item, amount, len(size)) == pytest.approx(size)
    assert (np.bincount(link, amount, len(room)) <= room * (1 + 1e-9)).all()
    assert len({*zip(item.tolist(), link.tolist(), strict=True)}) == len(item)


def partitions(items):
    """Yield the ways to put items into groups."""
    if not items:
        yield []
        return
    first, *others = items
    for size in range(len(others) + 1):
        for mates in itertools.combinations(others, size):
            rest = [item for item in others if item not in mates]
            for tail in partitions(rest):
                yield [(first, *mates), *tail]


def least_pieces(size, room):
    """Return flows plus links less the most groups, trying every grouping of both."""
    best = 0
    for groups in partitions(list(range(len(room)))):
        capacity = [sum(room[link] for link in group) for group in groups]
        for choice in itertools.product(range(len(groups)), repeat=len(size)):
            used = [0.0] * len(groups)
            for item, group in enumerate(choice):
                used[group] += size[item]
            if all(u <= c for u, c in zip(used, capacity, strict=True)):
                best = max(best, len(groups))
                break
    return len(size) + len(room) - best


@given(st.lists(st.tuples(SIZES, st.integers(1, 5)), min_size=1, max_size=5))
def test_wrap_around_fills_each_group_in_order(groups):
    """Flows are split where bins are full, with at most n + b - 1 subflows per group."""
    item_group = np.repeat(np.arange(len(groups)), [len(sizes) for sizes, _ in groups])
    bin_group = np.repeat(np.arange(len(groups)), [bins for _, bins in groups])
    size = np.array([size for sizes, _ in groups for size in sizes])
    room = np.array([sum(sizes) / bins for sizes, bins in groups for _ in range(bins)])
    item, link, amount = wrap_around(item_group, size, bin_group, room)
    assert_fits(size, room, (item, link, amount))
    assert (item_group[item] == bin_group[link]).all()
    pieces = np.bincount(item_group[item], minlength=len(groups))
    assert all(p <= len(s) + b - 1 for p, (s, b) in zip(pieces, groups, strict=True))


@repeated("links", [1, 2, 7, 12, 16, 31, 48, 64], quick=6, in_ci=ALL)
def test_units_at_perfect_balance_need_n_plus_s_minus_gcd(links):
    """r unit flows on s links of capacity r / s need r + s - gcd(r, s) subflows."""
    for flows in range(1, links + 1):
        item, link, amount = split_unit_flows(flows, np.full(links, flows / links))
        assert_fits(np.ones(flows), np.full(links, flows / links), (item, link, amount))
        assert len(item) == flows + links - gcd(flows, links)


@given(st.lists(st.integers(5, 11), min_size=3, max_size=5), st.data())
def test_units_on_different_links_need_the_fewest_subflows(twelfths, data):
    """The grouping of links by dynamic programming agrees with brute force."""
    room = np.array(twelfths) / 12
    flows = data.draw(st.integers(1, sum(twelfths) // 12))
    pieces = split_unit_flows(flows, room)
    assert_fits(np.ones(flows), room, pieces)
    assert len(pieces[0]) == least_pieces([12.0] * flows, [float(r) for r in twelfths])


def test_a_flow_below_the_rounding_error_of_the_total_is_not_lost():
    size = np.array([1e15, 1e-9, 1e15])
    item, _, amount = wrap_around(
        np.zeros(3, dtype=np.int64), size, np.zeros(2, dtype=np.int64), np.full(2, 1e15)
    )
    assert np.bincount(item, amount, 3) == pytest.approx(size, rel=1e-12)
