"""The field `constraints` over HTTP."""

import pytest
from ruled_instances import rule, sharding


@pytest.mark.exhaustive
def test_a_solve_meets_its_rules_and_a_wrong_rule_is_refused(client):
    instance = sharding(rule("memory", "<b>room", at_most="40 GiB"))
    job = client.ended(client.start(instance=instance))
    result = client.get(f"/v1/solves/{job['id']}/result").json()
    assert result["status"] == "optimal"
    assert result["metrics"]["memory"] <= 40 * 2**30
    assert "without constraints" in result["baselines"]

    report = client.get(f"/v1/solves/{job['id']}/report").text
    assert "&lt;b&gt;room" in report
    assert "<b>room" not in report

    misspelt = sharding(rule("memroy", at_most="40 GiB"))
    answer = client.post("/v1/solves", json={"instance": misspelt})
    assert "Did you mean `memory`?" in answer.text
