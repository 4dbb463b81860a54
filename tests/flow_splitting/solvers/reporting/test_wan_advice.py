"""What the answer on a WAN advises if its peak ties with ECMP, or it has added constraints."""

import pytest

import planner as pl


def triangle_with_spur(core, spur):
    """Return a WAN with one demand in its core and one on its spur, in per cent of a link."""
    links = [{"a": a, "b": b, "rate": "100G"} for a, b in ("ac", "ab", "bc", "cd")]
    demands = [
        {"from": "a", "to": "c", "rate": f"{core}G"},
        {"from": "c", "to": "d", "rate": f"{spur}G"},
    ]
    topology = {"kind": "graph", "links": links}
    return {"problem": "flow_splitting", "topology": topology, "workload": {"demands": demands}}


@pytest.mark.parametrize(
    ("core", "spur", "ending", "keeps_ecmp"),
    [
        (85, 95, "reach 60 % instead of 85 %.", False),
        (40, 95, "a tie with ECMP by hop count.", True),
        (85, 60, "lower than with ECMP by hop count.", False),
    ],
)
def test_ecmp_suffices_only_if_the_plan_relieves_no_link(core, spur, ending, keeps_ecmp):
    result = pl.solve(triangle_with_spur(core, spur))
    assert result.headline.endswith(ending)
    assert ("no need to change" in str(result)) == keeps_ecmp


def test_with_added_constraints_no_link_is_blamed_and_no_upgrades_are_promised():
    model = pl.formulate(triangle_with_spur(250, 120))
    model.add(model.variables["utilisation"]["a", "b"] <= 0.2, "lease")
    result = model.solve()
    (warning,) = result.warnings
    assert "overloads 2 links" in warning.message
    assert "explain" not in warning.message + result.headline
    assert not pl.explain(result).reasons


def test_upgrades_leave_no_headroom_unless_the_demands_are_raised():
    upgrade, total = pl.explain(pl.solve(triangle_with_spur(40, 120))).reasons[-2:]
    assert "rate=120 Gbit/s" in upgrade.message
    assert "then at 100 %" in total.message

    upgrade, _ = pl.explain(pl.solve(triangle_with_spur(40 / 0.8, 120 / 0.8))).reasons[-2:]
    assert "rate=150 Gbit/s" in upgrade.message
