"""Studies and queued jobs that name a removed method still open, and run its successor.

Every other caller gets an error that names the successor.
"""

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
import yaml
from repeats import ALL, repeated
from serving import served

import planner as pl
from planner.catalog import get
from planner.loading import migration
from planner.studies.running.offers import takes_offers

STORES = Path(__file__).parent / "renamed_methods"


@repeated(
    ("problem", "removed", "successor"),
    [
        ("gradient_compression", "prices", "pareto"),
        ("flow_splitting", "colouring", "auto"),
        ("flow_splitting", "wrap_around", "auto"),
        ("flow_splitting", "splittable_lp", "auto"),
        ("flow_splitting", "local_search", "routing"),
        ("gossip_rates", "best_rule", "unfolding"),
        ("gossip_rates", "mix", "unfolding"),
        ("hierarchical_sharding", "levels", "uniform"),
    ],
    quick=2,
    in_ci=ALL,
)
def test_a_study_runs_the_successor_of_a_removed_method(problem, removed, successor):
    assert removed not in [method.name for method in pl.methods(problem)]
    assert takes_offers(get(problem), removed) == takes_offers(get(problem), successor)

    instance = pl.load(get(problem).template())
    (case,) = pl.study(instance, methods=[removed]).run(1)
    expected = pl.solve(instance, successor)
    assert (case.result().method, case.result().value) == (expected.method, expected.value)

    with pytest.raises(pl.InputError) as caught:
        pl.solve(instance, removed)
    (finding,) = caught.value.findings
    assert finding.code == "method-unknown"
    assert f"write `{successor}` instead" in finding.fix


def test_a_name_is_replaced_only_in_its_own_problem():
    assert migration.current_method("expert_placement", "local_search") == "local_search"


def test_a_store_of_removed_methods_is_reused(tmp_path):
    """Release 0.10.3 wrote the store."""
    study = pl.study(STORES / "study.yaml")
    run = study.run(1, store=shutil.copy(STORES / "study.db", tmp_path))
    assert (run.tally.reused, run.statuses) == (4, {"optimal": 4})
    assert all(pl.verify(case.result()) for case in run)


@pytest.mark.exhaustive
@pytest.mark.usefixtures("preloaded_workers")
def test_a_queued_job_of_a_removed_method_finishes(tmp_path):
    study = yaml.safe_load((STORES / "study.yaml").read_text(encoding="utf-8"))
    with served(tmp_path, workers=0) as client:
        refusal = client.post("/v1/solves", json={"instance": study["instance"], "method": "mix"})
        job = client.start(instance=study["instance"], method="unfolding")
    assert refusal.status_code == 422
    assert "write `unfolding` instead" in refusal.text

    # Only an earlier release accepts the name, so write it into the stored request.
    (store,) = tmp_path.glob("*.db")
    with closing(sqlite3.connect(store)) as database, database:
        renamed = database.execute(
            "UPDATE requests SET request = replace(request, 'unfolding', 'mix')"
            " WHERE request LIKE '%unfolding%'"
        )
        assert renamed.rowcount == 1

    with served(tmp_path) as client:
        list(client.events(job))
        result = client.get(f"{job}/result").json()
    assert (result["method"], result["status"]) == ("unfolding", "optimal")
