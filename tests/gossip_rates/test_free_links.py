"""Links that cost nothing, such as those within one cloud."""

import pytest
from click.testing import CliRunner
from repeats import ALL, repeated

import planner as pl
from planner.cli.main import main


def path(objective="fastest_mixing", **budget):
    edges = [{"a": "a", "b": "b", "cost": 0}, {"a": "b", "b": "c", "cost": 2}]
    return {
        "problem": "gossip_rates",
        "objective": objective,
        "budget": {"total": 2, **budget},
        "topology": {"edges": edges},
    }


def test_a_free_link_takes_the_time_that_the_paid_one_leaves():
    """A path with the rates x and y has lambda_2 = x + y - sqrt(x^2 - x y + y^2)."""
    result = pl.solve(path(node=4))
    assert result.is_optimal
    assert result.value == pytest.approx(3 + 1 - 7**0.5, rel=1e-5)


@pytest.mark.filterwarnings("error::RuntimeWarning")
@repeated("method", ["uniform", "tree", "d_optimal", "unfolding", "newton"], quick=1, in_ci=ALL)
def test_no_method_divides_by_the_cost(method):
    result = pl.solve(path("gradient_rate", node=4), method)
    assert result.value > 0
    assert pl.verify(result)


@pytest.mark.parametrize("objective", ["fastest_mixing", "fewest_messages"])
def test_a_free_link_without_another_limit_is_refused(objective):
    with pytest.raises(pl.InputError, match="`a` and `b` cost nothing"):
        pl.load(path(objective))


def test_an_import_says_that_it_does_not_keep_a_cost_of_zero(tmp_path):
    table = tmp_path / "links.csv"
    table.write_text("a,b,cost\nx,y,0\ny,z,2\n")
    assert (
        "A cost of 0 is read" in CliRunner().invoke(main, ["import", "edge-csv", str(table)]).output
    )
