"""A plan that is called deterministic does not depend on how far a timed search gets."""

import numpy as np
import pytest

from planner.solvers.contract import Budget, Run
from planner.solvers.flow_splitting.search.fabric import initial_plan, routing
from planner.solvers.flow_splitting.search.fabric.stages import state as routing_state


@pytest.mark.parametrize("seconds", [0.0, 1_000.0])
def test_a_plan_from_timed_tabu_search_is_never_final(on_fabric, monkeypatch, seconds):
    """The LPT rule gives 3 + 2 + 2 and 3 + 2, so only a search finds 3 + 3 and 2 + 2 + 2."""
    monkeypatch.setattr(initial_plan, "TABU_SECONDS", seconds)
    flows = [("leaf0", "leaf1", size) for size in (3.0, 3.0, 2.0, 2.0, 2.0)]
    run = Run()
    instance = on_fabric(leaves=2, spines=2, flows=flows, splitting="whole")
    assert initial_plan.report_initial_plan(instance, run) is None
    assert run.incumbent.objective == pytest.approx(6 if seconds else 7)


@pytest.mark.parametrize(("share", "is_deterministic"), [(0.0, False), (1.0, True)])
def test_a_stage_whose_time_slice_expires_is_not_deterministic(on_fabric, share, is_deterministic):
    instance = on_fabric(leaves=2, spines=2, flows=[("leaf0", "leaf1", 1.0)])
    search = routing_state.RoutingState.start_search(instance.view, Run(Budget(time_limit=1e6)))

    def timed_stage(state):
        state.track(state.run.part(share))

    search.run_stages([timed_stage], where=lambda state: True)
    assert search.answer().deterministic == is_deterministic


@pytest.mark.exhaustive
def test_the_fewest_subflows_depend_on_the_time_of_their_milp(on_fabric, monkeypatch):
    sizes = np.array([5.0, 4.0, 3.0, 1.0])
    instance = on_fabric(leaves=2, spines=3, flows=[("leaf0", "leaf1", size) for size in sizes])
    assert routing.solve(instance, Run()).deterministic

    monkeypatch.setattr(routing_state, "SOLVER_SECONDS", 0.0)
    assert not routing.solve(instance, Run()).deterministic
