"""Every problem states its decision in a headline that all views share."""

import re

import pytest
from repeats import repeated
from suite import CORE, KINDS, PROBLEMS, SOLVES, result_of, run_with

import planner as pl
from planner.results.performance import declares_figures, headline_parts

WITH_HOOK = {each.name for each in PROBLEMS if each.name in CORE or each.solver.headline}
"""The core problems must have the hook `headline`; the others may."""
LONGEST = 330
FIT = re.compile(r"^[\d,]+ requests of [\d,]+ tokens fit, with room for [\d,]+ in all\. ")
"""The sentence that precedes the decision if a server has a stated load."""


def check(result):
    """Assert what holds for every headline."""
    headline = FIT.sub("", result.headline)
    assert headline[0].isupper()
    assert headline.endswith(".")
    assert not re.search(
        r"\b(nan|inf|None|unknown)\b|\{\}|\n|  ", headline.replace("error unknown", "")
    )
    assert headline.startswith("Infeasible: ") == result.is_infeasible
    assert headline.startswith("The plan is not feasible") == bool(result.violations)
    if result.status in ("optimal", "feasible") and result.problem in WITH_HOOK:
        parts = headline_parts(result)
        assert result.headline.startswith(parts.decision)
        assert len(headline) <= LONGEST
        if declares_figures(result.problem):
            assert not parts.outcome
            assert ". " not in headline
            assert len(headline.split()) <= 30
    return result.headline


@pytest.mark.parametrize(("problem", "kind"), KINDS)
def test_every_kind_of_plan_has_a_headline(problem, kind):
    result = result_of(run_with(problem, kind))
    assert check(result) not in str(result.data())


RUNS = [run for run in SOLVES if run.get("exit") != 2]


@repeated("run", RUNS, quick=0, in_ci=[[*map(str, RUNS)].index("frontier_20b_quantised")], ids=str)
def test_headline_of_every_shipped_run_survives_saving(run, tmp_path):
    result = result_of(run)
    result.save(tmp_path / "result.json")
    told = pl.explain(tmp_path / "result.json", data_dir=run.folder)
    assert told.headline == check(result)
