"""The plug-ins' settings, history and error handling. tests/peers runs them in the engines."""

import itertools
import logging
import os
import pickle
import subprocess
import sys
from unittest import mock

import numpy as np
import pytest
from repeats import ALL, repeated

from planner import plugins
from planner.plugins import balancer
from planner.plugins.balancer import Balancer
from planner.solvers.expert_placement.common.greedy import eplb

LOG = logging.getLogger("engine")
CONTIGUOUS = np.array([[0, 1, 2, 3]])
TWO_GPUS = 2, 1, 1


def window(*loads):
    return np.array([[loads]])


@pytest.fixture
def searched(monkeypatch):
    """Replace the search by one that keeps the map and records its arguments."""
    search = mock.Mock(side_effect=lambda loads, current, *sizes: current)
    monkeypatch.setattr(balancer, "next_map", search)
    return search


@pytest.fixture
def register(monkeypatch):
    """Return a function that sets variables and gives the settings that reach the engine."""

    def run(**variables):
        engine = mock.Mock()
        monkeypatch.setitem(sys.modules, "planner.plugins.vllm", engine)
        given = {f"PLANNER_{name}": value for name, value in variables.items()}
        with mock.patch.dict(os.environ, given, clear=True):
            plugins.register_vllm()
        return engine.install.call_args and engine.install.call_args.kwargs

    return run


@pytest.mark.parametrize("variables", [{}, {"REBALANCE": "0"}, {"REBALANCE": "", "MAX_MOVES": "x"}])
def test_the_engine_plug_in_is_disabled_and_silent_by_default(register, variables, caplog):
    assert register(**variables) is None
    assert not caplog.text


def test_environment_variables_configure_the_balancer(register):
    settings = register(REBALANCE="1", MAX_MOVES=" 0 ", MAX_MOVES_PER_GPU="2", SPREAD_GROUPS="1")
    assert Balancer(**settings) == Balancer(logging.getLogger("vllm.topoplan"), 0, 2, True)


@pytest.mark.parametrize("text", ["-1", "1.5", "ten", "1e3", "²", "10%"])
def test_a_bad_value_is_logged_and_ignored(register, text, caplog):
    settings = register(REBALANCE="1", MAX_MOVES=text, MAX_MOVES_PER_GPU="2")
    assert (settings["max_moves"], settings["max_moves_per_gpu"]) == (None, 2)
    (message,) = caplog.messages
    assert f"PLANNER_MAX_MOVES={text!r} is ignored. Use an integer" in message


def test_an_engine_without_the_interface_starts(monkeypatch, caplog):
    monkeypatch.setenv("PLANNER_REBALANCE", "1")
    monkeypatch.setitem(sys.modules, "planner.plugins.sglang", None)
    plugins.register_sglang()
    assert "cannot attach to this version of sglang" in caplog.text


def test_the_log_has_balance_and_moves(caplog):
    caplog.set_level(logging.INFO, LOG.name)
    state = Balancer(LOG)
    state.place(window(90, 80, 20, 10), CONTIGUOUS, *TWO_GPUS)
    # One swap turns 170 + 30 into 100 + 100.
    assert "1.700 -> 1.000 on 1 window(s), 2 moves" in caplog.text


def test_the_log_counts_only_the_windows_since_the_last_abrupt_load_shift(caplog):
    caplog.set_level(logging.INFO, LOG.name)
    state = Balancer(LOG)
    for shift in 0, 0, 0, 2, 2:
        state.place(np.roll(window(900, 800, 200, 100), shift), CONTIGUOUS, *TWO_GPUS)
    assert "on 2 window(s)" in caplog.messages[-1]


def test_a_few_tokens_in_a_lull_move_nothing():
    state, busy = Balancer(LOG), window(9000, 1000, 8000, 2000)
    for loads in busy, busy, busy, window(3, 3, 0, 0), busy:
        assert (state.place(loads, CONTIGUOUS, *TWO_GPUS) == CONTIGUOUS).all()


def test_the_placement_also_balances_earlier_windows():
    state = Balancer(LOG)
    placement = state.place(window(90, 90, 10, 10), CONTIGUOUS, *TWO_GPUS)
    state = pickle.loads(pickle.dumps(state))
    # For this window alone, {0, 1} and {2, 3} would be as good.
    placement = state.place(window(90, 10, 90, 10), CONTIGUOUS, *TWO_GPUS)
    assert sorted(np.sort(placement.reshape(2, 2)).tolist()) == [[0, 3], [1, 2]]


def test_each_model_keeps_its_last_16_windows(searched):
    state = Balancer(LOG)
    for tokens in range(1, 21):
        state.place(np.ones((1, 2, 4)), CONTIGUOUS.repeat(2, axis=0), *TWO_GPUS)
        state.place(window(0, 0, 0, 0), CONTIGUOUS, *TWO_GPUS)
        state.place(np.roll(window(tokens, 0, 0, 0), tokens), CONTIGUOUS, *TWO_GPUS)
    expected = [(20 - age) * 0.7**age for age in range(16)]
    assert searched.call_args.args[0].sum(axis=(1, 2)) == pytest.approx(expected)


def test_many_steps_are_sampled_by_their_tokens(searched):
    # Two kinds of step in turn, in a buffer that is partly empty.
    steps = np.zeros((1100, 1, 4), dtype=np.int32)
    steps[0:1024:2, 0, 0], steps[1:1024:2, 0, 1] = 30, 10
    Balancer(LOG).place(steps, CONTIGUOUS, *TWO_GPUS)
    sample = searched.call_args.args[0]
    assert np.count_nonzero(sample, axis=2).tolist() == [[1]] * 32
    assert sample.sum(axis=0) == pytest.approx(steps.sum(axis=0))
    assert np.count_nonzero(sample[..., 0]) == pytest.approx(24, abs=3)


def test_an_error_keeps_the_map_and_the_window_is_forgotten(caplog):
    state = Balancer(LOG)
    overflowed = window(-(2**31), 80, 20, 10)
    assert state.place(overflowed, CONTIGUOUS, *TWO_GPUS) is CONTIGUOUS
    assert "rebalancing failed" in caplog.text
    assert (state.place(window(90, 80, 20, 10), CONTIGUOUS, *TWO_GPUS) != CONTIGUOUS).any()


def test_older_windows_keep_fewer_steps_but_all_tokens(searched):
    state, steps = Balancer(LOG), np.ones((200, 1, 4), dtype=int)
    steps[1:, 0, 3] = 0
    for _ in range(6):
        state.place(steps, CONTIGUOUS, *TWO_GPUS)
    assert [len(kept) for kept in state.history[1, 4]] == [32, 16, 16, 8, 8, 4]
    assert state.history[1, 4][-1].sum(axis=(0, 1)) == pytest.approx([200, 200, 200, 1])


@pytest.mark.parametrize(
    ("loads", "placement", "windows", "searches"),
    [
        ((901, 800, 200, 100), CONTIGUOUS, 16, 0),
        ((901, 800, 200, 100), CONTIGUOUS, 1, 1),  # Ranks may have missed calls.
        ((900, 800, 200, 100), CONTIGUOUS[:, ::-1], 16, 1),
        ((800, 900, 200, 100), CONTIGUOUS, 16, 1),
        ((918, 800, 182, 100), CONTIGUOUS, 16, 1),  # A similar mix, but a higher peak.
    ],
)
def test_a_fruitless_search_is_repeated_after_a_change(
    searched, loads, placement, windows, searches
):
    state = Balancer(LOG, windows=windows)
    for _ in range(2):
        state.place(window(900, 800, 200, 100), CONTIGUOUS, *TWO_GPUS)
    state.place(window(*loads), placement, *TWO_GPUS)
    assert searched.call_count == 2 + searches


@repeated(("gpus", "per_gpu"), [(8, 36), (32, 9), (144, 2), (320, 1)], quick=1, in_ci=ALL)
def test_the_balancer_is_within_1_percent_of_eplb_from_the_second_steady_window(gpus, per_gpu):
    def peaks(loads, placement):
        pairs = zip(loads, placement.reshape(3, -1), strict=True)
        slots = [(load / np.bincount(row))[row] for load, row in pairs]
        return np.reshape(slots, (3, gpus, -1)).sum(axis=2).max(axis=1).sum()

    rng = np.random.default_rng(0)
    kinds = 4000 * rng.lognormal(0, 0.7, (5, 3, 256))
    state, placement = Balancer(LOG), np.tile(np.arange(gpus * per_gpu) % 256, (3, 1))
    for previous, kind in itertools.pairwise([None, 0, 0, 1, 1, 2, 3, 4, 4]):
        seen, following = rng.poisson(kinds[[kind, kind]])
        placement = state.place(seen[None], placement, gpus, 1, 1)
        if kind == previous:
            assert peaks(following, placement) < 1.01 * peaks(following, eplb(seen, gpus, per_gpu))


def test_calls_under_a_limit_go_on_until_all_layers_are_balanced():
    state, placement = Balancer(LOG, max_moves=2), CONTIGUOUS.repeat(5, axis=0)
    for calls in range(1, 6):
        placement = state.place(window(90, 80, 20, 10).repeat(5, axis=1), placement, *TWO_GPUS)
        assert (placement != CONTIGUOUS).any(axis=1).sum() == calls


def test_a_slow_trend_is_followed_but_noise_is_averaged(searched):
    def forecast(offsets):
        state = Balancer(LOG)
        for offset in offsets:
            state.place(window(100 + offset, 100 - offset, 1, 1), CONTIGUOUS, *TWO_GPUS)
        steps = searched.call_args.args[0]
        return 202 * steps[..., 0].sum() / steps.sum() - 100

    assert forecast([0, 5, 10, 15, 20]) > 19.5
    assert forecast([0, 15, 30, 45, 60]) > 58.5
    assert forecast([0, 8, 0, 8]) == pytest.approx(8 / 1.7)  # Each window counts 0.7 of the next.
    # After a jump, only the two windows since then count, however noisy they are.
    assert forecast([-90, -78, 78, 90]) == pytest.approx((90 + 0.7 * 78) / 1.7)


RANK = """
import logging, numpy as np
from planner.plugins.balancer import Balancer
from planner.solvers.rebalancing.forecast import Forecast
rng = np.random.default_rng(0)
usual = rng.integers(1, 30, (1, 256)) ** 2
for gpus, groups, limit in (32, 1, None), (32, 8, None), (144, 1, None), (8, 1, 10):
    state, placement = Balancer(logging.getLogger(), limit), np.arange(288)[None] % 256
    for steps in (1, 100, 100):
        loads = usual * rng.integers(1, 4, (steps, 1, 256))
        placement = state.place(loads, placement, gpus, 4, groups)
        print(placement.tolist())
print([part.tolist() for part in Forecast.fitted([loads[:, 0]])])
"""


@pytest.mark.exhaustive
def test_ranks_with_other_processors_and_threads_return_equal_maps():
    simd = np.show_config("dicts")["SIMD Extensions"].get("found", [])
    old_processor = {"OPENBLAS_CORETYPE": "Nehalem", "NPY_DISABLE_CPU_FEATURES": " ".join(simd)}
    ranks = [{"OPENBLAS_NUM_THREADS": "2"}, {"OPENBLAS_NUM_THREADS": "1"} | old_processor]
    first, second = (
        subprocess.check_output([sys.executable, "-c", RANK], env=os.environ | variables)
        for variables in ranks
    )
    assert first == second
    assert len(set(first.splitlines())) > 2


@pytest.mark.parametrize(
    ("settings", "named", "peak"),
    [
        ({"max_moves_per_gpu": 3}, "PLANNER_MAX_MOVES_PER_GPU=3", 720),
        ({"max_moves": 6}, "PLANNER_MAX_MOVES=6", 720),
        ({"max_moves_per_gpu": 3, "spread_groups": True}, None, 400),
        ({"max_moves": 6, "spread_groups": True}, None, 400),
        ({"max_moves_per_gpu": 4}, None, 400),
        ({"max_moves": 0, "max_moves_per_gpu": 3}, None, 720),
    ],
)
def test_a_limit_that_blocks_regrouping_is_logged_once(caplog, settings, named, peak):
    """The two busy groups of four experts start on the same node."""
    loads = window(*[90] * 8, *[10] * 8)
    placed = np.arange(16)[None]
    policy = Balancer(LOG, windows=1, **settings)
    for _ in range(4):
        placed = policy.place(loads, placed, gpus=2, nodes=2, groups=4)

    assert loads[0, 0, placed].reshape(2, 8).sum(axis=1).max() == peak
    warnings = [record.message for record in caplog.records if record.levelno >= logging.WARNING]
    assert len(warnings) == bool(named)
    assert all(f"{named}. PLANNER_SPREAD_GROUPS=1" in warning for warning in warnings)


def test_a_limit_is_not_logged_while_the_nodes_are_balanced(caplog):
    with caplog.at_level(logging.WARNING):
        Balancer(LOG, max_moves_per_gpu=1).place(window(*[50] * 16), np.arange(16)[None], 2, 2, 4)
    assert not caplog.records
