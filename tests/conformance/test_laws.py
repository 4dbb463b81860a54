"""Three laws about what an answer says, checked by solving variants of its question."""

import pytest
from law_case import Case
from law_of_figures import views_show_the_same_figures
from law_of_limits import named_limits_are_real
from law_of_restrictions import real_restrictions_are_named
from repeats import repeated
from wide_questions import KINDS

from planner.solvers import isolation
from planner.solvers.entanglement_scheduling.search.timetable import patience

LAWS = (named_limits_are_real, real_restrictions_are_named, views_show_the_same_figures)
IN_CI = [
    ("wan", 0),
    ("wan", 57),
    ("fabric", 3),
    ("training", 5),
    ("sharding", 1),
    ("experts", 3),
    ("experts", 26),
    ("gossip", 3),
    ("gossip", 22),
    ("quantum", 0),
]
"""Questions whose searches all reach their gap at once, so that no clock decides their figures."""
CASES = sorted({(kind, seed) for kind in KINDS for seed in range(6)} | set(IN_CI))


@repeated(("kind", "seed"), CASES, quick=0, in_ci=[CASES.index(case) for case in IN_CI])
def test_limits_are_real_restrictions_are_named_and_views_agree(kind, seed, monkeypatch):
    monkeypatch.setattr(isolation, "run_isolated", isolation.run_within)
    monkeypatch.setattr(patience, "PATIENCE", 0)

    case = Case(kind, seed)
    checks = [(law.__name__, check) for law in LAWS for check in law(case)]
    if not checks:
        pytest.skip("the question has no plan, even without its restrictions")
    assert not [f"{law}: {check.subject}" for law, check in checks if not check.holds]
