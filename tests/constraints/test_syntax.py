"""What a constraint selects, and the errors of a wrong one."""

import numpy as np
import pytest
import yaml
from ruled_instances import broken, gossip, quantum, rule, sharding, wan

import planner as pl
from planner.models.constraints import compilation
from planner.models.constraints.selection import matching_labels

LABELS = ["0", "1", "10", "2", "1-2", "gpu08", "gpu09", "gpu10", "g1", "new york", "a*"]


@pytest.mark.parametrize(
    ("pattern", "expected"),
    [
        ("0-2", ["0", "1", "2"]),
        ("1-2", ["1-2"]),
        ("a*", ["a*"]),
        ("gpu[09-12]", ["gpu09", "gpu10"]),
        ("g[1,10]", ["g1"]),
        ("gpu[10]", ["gpu10"]),
        ("gpu0?", ["gpu08", "gpu09"]),
        ("new*", ["new york"]),
        ("gpu", []),
    ],
)
def test_names_ranges_and_patterns(pattern, expected):
    assert np.array(LABELS)[matching_labels(pattern, LABELS)].tolist() == expected


def excess(constraint):
    """Return the violation of a plan in which each of the 8 edges has the rate 1/4."""
    result = pl.evaluate(gossip(constraint), np.full(8, 0.25))
    return [each.amount for each in result.violations]


@pytest.mark.parametrize(
    ("fields", "total"),
    [
        ({}, 2.0),
        ({"where": {"worker": "us*"}}, 1.25),  # An edge within `us` counts once.
        ({"where": {"worker": "us*", "peer": {"not": "us*"}}}, 0.5),
        ({"where": {"worker": "us1", "peer": "eu1"}}, 0.25),  # It is listed the other way round.
        ({"where": {"worker": ["us2", "eu2"]}}, 1.0),
        ({"for_each": "worker"}, 0.75),
        ({"where": {"peer": "us2"}, "for_each": ["worker", "peer"]}, 0.25),
        ({"terms": [{"times": 3}, {"where": {"worker": "us2"}, "times": -1}]}, 5.5),
        ({"where": {"worker": "us0"}, "terms": [{"where": {"peer": "us*"}, "times": 2}]}, 1.0),
    ],
)
def test_the_sum_of_a_selection(fields, total):
    assert excess(rule("rate", at_most=0, **fields)) == [total]
    assert excess(rule("rate", at_most=total, **fields)) == []


def test_both_sides_and_the_tolerance():
    assert excess(rule("rate", at_least=3)) == [1.0]
    assert excess(rule("rate", equals=1.5)) == excess(rule("rate", equals=2.5)) == [0.5]
    assert excess(rule("rate", at_most=2 - 1e-6)) == []
    assert excess(rule("rate", at_most=2 - 1e-5)) == [pytest.approx(1e-5)]


def test_a_violation_names_its_worst_row():
    rates = np.array([0.1, 0.1, 0.1, 0.1, 0.3, 0.3, 0.1, 0.1])
    result = pl.evaluate(gossip(rule("rate", for_each="worker", at_most=0.45)), rates)
    (violation,) = result.violations
    assert violation.constraint == "constraints[rule]"
    assert "is 0.6 for worker eu2, but must be at most 0.45" in violation.where
    assert violation.where.endswith("the worst of 3 violated rows")


def test_an_empty_selection_is_zero_with_a_warning():
    no_edge = {"worker": "us2", "peer": "eu2"}
    result = pl.evaluate(gossip(rule("rate", where=no_edge, at_least=1)), np.full(8, 0.25))
    assert broken(result) == ["constraints[rule]"]
    assert "constraint-empty" in [warning.code for warning in result.warnings]


def test_a_plan_without_the_quantity_meets_no_rule():
    result = pl.evaluate(gossip(rule("rate", at_most=9)), {"kind": "rates", "rate": [0.1]})
    assert broken(result) == ["constraints[rule]"]


MATCHING = {"budget": {"matching": True}}
ERRORS = [
    (gossip(rule("rates", at_most=1)), "sum", "Did you mean `rate`?"),
    (gossip(rule("rate", where={"workers": "us0"}, at_most=1)), "where.workers", "`worker`"),
    (gossip(rule("rate", for_each="pear", at_most=1)), "for_each", "`peer`"),
    (gossip(rule("rate", where={"peer": ["us0", "eu9"]}, at_most=1)), "where.peer", "`eu9`"),
    (gossip(rule("rate", where={"peer": {"not": "ap*"}}, at_most=1)), "where.peer.not", "`ap*`"),
    (gossip(rule("rate", where={"peer": "us[2-"}, at_most=1)), "where.peer", "brackets"),
    (gossip(rule("rate", at_most="1 Hz")), "at_most", "bare number"),
    (gossip(rule("rate", at_most=True)), "at_most", "not a limit"),
    (gossip(rule("rate")), "", "has no limit"),
    (gossip(rule("rate", equals=1, at_most=2)), "", "both"),
    (gossip(rule("rate", at_least=2, at_most=1)), "at_least", "is above"),
    (gossip(rule("weight", at_most=1)), "sum", "`sum: rate`"),
    (gossip(rule("rate", at_most=1), **MATCHING), "sum", "`budget.node: 1`"),
    (gossip(rule("rate", at_most=1), objective="fewest_messages", budget={}), "sum", "ratios"),
    (sharding(rule("memory", at_most="40 GiBB")), "at_most", "not a unit"),
    (sharding(rule("memory", at_most=40)), "at_most", "no unit"),
    (sharding(rule("memory", at_least="4 GB")), "at_least", "only an upper limit"),
    (sharding(rule("shards", at_most=8), policy={"mixed": True}), "sum", "`policy.mixed: false`"),
    (wan(rule("utilisation", where={"from": "n0"}, at_most=0.5)), "", "`for_each: link`"),
    (wan(rule("utilisation", for_each="link", at_most=80)), "at_most", "`80 %`"),
    (wan(rule("share", terms=[{"times": -1}], at_most=0)), "terms[0].times", "positive factors"),
    (sharding(rule("memory", terms=[{"times": 2}], at_most="9 GB")), "terms", "no weighted sums"),
    (wan(rule("share", at_most="1 GB")), "at_most", "not a share"),
    (wan(rule("share", at_most=0), splitting="equal"), "sum", "equal subflows"),
    (quantum(rule("admitted", terms=[{"times": 1 / 3}], at_most=1)), "terms[0].times", "decimals"),
]


@pytest.mark.parametrize(("data", "field", "words"), ERRORS, ids=[each[2] for each in ERRORS])
def test_a_wrong_constraint_gets_one_error_with_its_line(tmp_path, data, field, words):
    path = tmp_path / "instance.yaml"
    path.write_text(yaml.safe_dump(data, sort_keys=False))
    with pytest.raises(pl.InputError) as raised:
        pl.load(path)

    (finding,) = raised.value.findings
    assert finding.path == f"constraints[0].{field}".rstrip(".")
    assert finding.line > path.read_text().splitlines().index("constraints:")
    assert words in str(finding)


def test_names_are_unique_and_terms_are_limited(monkeypatch):
    with pytest.raises(pl.InputError, match="name-repeated"):
        pl.load(gossip(rule("rate", at_most=1), rule("rate", at_most=2)))
    monkeypatch.setattr(compilation, "MAX_TERMS", 15)
    with pytest.raises(pl.InputError, match="16 terms"):
        pl.load(gossip(rule("rate", at_most=1)))


@pytest.mark.parametrize("problem", ["model_placement", "rcpsp"])
def test_other_problems_refuse_the_field(problem):
    with pytest.raises(pl.InputError) as raised:
        pl.load(pl.load(pl.new(problem)).data() | {"constraints": [rule("copies", at_most=1)]})
    (finding,) = raised.value.findings
    assert finding.message == f"`{problem}` takes no `constraints`"


def test_the_data_has_the_field_only_if_it_is_used_and_loads_again():
    assert "constraints" not in pl.load(gossip()).data()

    ruled = pl.load(gossip(rule("rate", where={"peer": {"not": "us0"}}, at_most=1)))
    switched_off = pl.load(ruled, overrides=["constraints[rule].at_most=null"])
    for instance in (ruled, switched_off):
        assert pl.load(instance.data()) == instance
    assert broken(pl.evaluate(ruled, np.full(8, 0.25)))
    assert not broken(pl.evaluate(switched_off, np.full(8, 0.25)))


def test_a_stray_column_in_a_table_of_rules_is_an_error(tmp_path):
    """Without `where.`, the rule would silently hold for the sum over all states."""
    (tmp_path / "rules.csv").write_text("name,sum,state,at_most\nfiles,shards,optimizer,4\n")
    data = {"problem": "hierarchical_sharding", "cluster": "H100:8", "model": "llama-3-8b"}
    data |= {"job": {"sequence": 1024, "global_batch": 8}, "constraints": {"file": "rules.csv"}}
    with pytest.raises(pl.InputError, match=r"rules\.csv:2: .*no field `state`"):
        pl.load(data, folder=tmp_path)
