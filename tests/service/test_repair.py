"""The service repairs routes as the command does, and continues a search that was stopped."""

import json

import pytest
from click.testing import CliRunner
from repeats import repeated
from serving import served

import planner as pl
from planner.cli.main import main
from planner.service.bodies import SolveBody
from planner.service.intake import batch_of
from planner.service.settings import Settings
from planner.service.solves import pack_incumbent, verify_continued
from planner.solvers.contract import Answer
from planner.studies.storage.rows import pack

FAILURE = "topology.failed_links=[[leaf0,spine0]]"


def ring(leaves=3, spines=4, hosts=2, routes="per_target"):
    """Each host sends 1 GB to its peer on the next leaf, which takes 80 ms on a free path."""
    count = leaves * hosts
    sizes = {"leaves": leaves, "spines": spines, "hosts_per_leaf": hosts}
    rates = {"link_rate": "100 Gbit/s", "nic_rate": "100 Gbit/s"}
    flows = [
        {"from": f"host{i}", "to": f"host{(i + hosts) % count}", "size": "1 GB"}
        for i in range(count)
    ]
    return {
        "problem": "flow_splitting",
        "name": "ring",
        "topology": {"kind": "leaf_spine", **sizes, **rates},
        "workload": {"routes": routes, "flows": flows},
    }


def result_of(client, job):
    client.ended(job)
    return client.get(f"{job}/result").json()


def uploaded(client, result, **fields):
    changed = result.model_copy(update=fields).sealed()
    return client.start("results", result=json.dumps(changed.data())).rpartition("/")[2]


@repeated(
    "fabric",
    [(3, 4, 2), (4, 6, 4, "per_target_or_ecmp"), (6, 5, 4), (8, 8, 6), (4, 4, 4)],
    quick=0,
    in_ci=2,
)
def test_a_repair_changes_the_routes_that_the_command_changes(client, tmp_path, fabric):
    instance, old = tmp_path / "ring.json", tmp_path / "old.json"
    instance.write_text(json.dumps(ring(*fabric)))
    deployed = client.start(instance=ring(*fabric))
    old.write_text(json.dumps(result_of(client, deployed)))

    previous = deployed.rpartition("/")[2]
    job = client.start(instance=ring(*fabric), changes=[FAILURE], previous=previous)
    repaired = result_of(client, job)
    words = ["solve", str(instance), "--set", FAILURE, "--previous", str(old), "--json"]
    own = json.loads(CliRunner().invoke(main, words).stdout)

    # One route leaves the leaf by the failed link, and one arrives by it.
    assert repaired["metrics"]["changed_routes"] == own["metrics"]["changed_routes"] == 2
    assert repaired["plan"] == own["plan"]


@pytest.mark.exhaustive
def test_a_repair_starts_from_the_deployed_plan_after_a_restart(tmp_path):
    deployed = pl.solve(ring())
    from_scratch = pl.solve(ring(), overrides=[FAILURE])
    with served(tmp_path, workers=0) as client:
        job = client.start(instance=ring(), changes=[FAILURE], previous=uploaded(client, deployed))
        identity = job.rpartition("/")[2]
        client.service.jobs.change(identity, state="running", attempt=1, started=1.0)
        incumbent = pack_incumbent(Answer(plan=from_scratch.plan))
        client.service.jobs.keep_incumbent(identity, incumbent)

    with served(tmp_path) as client:
        assert result_of(client, job)["metrics"]["changed_routes"] == 2


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("method", "stopped_by", "changes", "repairs"),
    [
        ("routing", "time", [], False),
        ("routing", "time", [FAILURE], True),
        ("routing", None, [], True),
        ("fewest_changes", "time", [], True),
    ],
)
def test_only_a_stopped_search_of_the_same_instance_continues(
    client, method, stopped_by, changes, repairs
):
    failures = [["leaf0", f"spine{spine}"] for spine in (1, 2, 3)]
    on_one_spine = pl.solve(ring(), "lpt", overrides={"topology.failed_links": failures})
    slow = pl.evaluate(ring(), on_one_spine)
    assert slow.value == pytest.approx(0.16)

    previous = uploaded(client, slow, method=method, stopped_by=stopped_by)
    result = result_of(client, client.start(instance=ring(), changes=changes, previous=previous))
    assert result["objective"]["value"] == pytest.approx(0.08)
    assert (result["method"] == "fewest_changes") == repairs


@pytest.mark.parametrize(
    ("method", "changes", "continues"),
    [
        ("routing", [], True),
        ("routing", ["topology.nic_rate=200 Gbit/s"], False),
        ("fewest_changes", [], False),
    ],
)
def test_only_a_stopped_search_of_the_same_instance_is_the_first_incumbent(
    tmp_path, method, changes, continues
):
    earlier = pl.evaluate(ring(), pl.solve(ring()).plan)
    fields = {"method": method, "stopped_by": "time", "status": "feasible"}
    stopped = pack(earlier.model_copy(update=fields).sealed())
    batch = batch_of(SolveBody(instance=ring(), changes=changes), Settings(data=tmp_path), "job")
    assert (verify_continued(batch, stopped) is not None) == continues
