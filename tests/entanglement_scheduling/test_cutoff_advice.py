"""A cutoff that serves a rejected demand is advised before any purchase."""

import re

import pytest
from quantum_simulator.reservations import reserved_chain
from tight_demands import chain

import planner as pl
from planner.api.answer import answer_of
from planner.models.entanglement_scheduling.proofs.diagnosis.cutoffs import cutoff_override

pytestmark = pytest.mark.usefixtures("in_process")

ATOMS = chain(3, (0.97, 70), (0.75, 15), (4, 0), communication_time="60 ms", swap="200 us")
"""A link makes four pairs per coherence time."""


def crowded():
    """Return two demands, each of which needs all memories for its fidelity without a cutoff."""
    data = chain(2, (0.97, 70), (0.79, 15), (8, 0), communication_time="60 ms", swap="200 us")
    data["workload"]["demands"] *= 2
    return data


def first_advice(text):
    return re.search(r"hardware\.cutoff=\S+ s|more communication qubits|_time=", text)[0]


def test_a_cutoff_is_advised_only_where_it_is_needed_and_allowed():
    def advice(*overrides):
        return cutoff_override(pl.load(ATOMS, overrides=overrides), [0])

    assert advice() == "hardware.cutoff=0.00428 s"
    assert advice("hardware.cutoff=30 ms") == "hardware.cutoff=0.00428 s"
    assert advice("mode=timetable") is None
    assert advice("workload.demands[0].min_fidelity=0.55") is None
    assert advice("workload.demands[0].min_fidelity=0.91") is None


@pytest.mark.exhaustive
@pytest.mark.parametrize("mode", ["auto", "reservations"])
@pytest.mark.parametrize("is_mandatory", [False, True])
def test_the_advised_cutoff_serves_the_demand(mode, is_mandatory):
    overrides = [f"mode={mode}", f"workload.demands[0].mandatory={str(is_mandatory).lower()}"]
    result = pl.solve(ATOMS, overrides=overrides)
    assert not result.value
    assert ("reservations serve all mandatory ones" in result.headline) == is_mandatory
    assert "no cutoff" in dict(answer_of(result).question)["assumed"]

    advice = first_advice(" ".join(str(result).split()))
    assert advice.startswith("hardware.cutoff")
    assert first_advice(pl.explain(result).reasons[0].message) == advice

    served = pl.solve(ATOMS, overrides=[*overrides, advice])
    (reservation,) = served.plan.reservations
    simulated = reserved_chain(pl.load(served.instance), reservation).run(2000)
    assert simulated.rate > 15
    assert simulated.fidelity > 0.75


@pytest.mark.exhaustive
def test_a_cutoff_is_advised_for_a_demand_that_only_lacks_free_memories():
    result = pl.solve(crowded(), overrides=["mode=reservations"])
    assert result.value == 15
    rejected = dict(answer_of(result).metrics)["rejected"]
    assert rejected.endswith("reservations serve it beside the admitted demands")
    assert pl.explain(result).reasons[0].code == "cutoff-serves"
    assert pl.solve(crowded(), overrides=["mode=reservations", first_advice(rejected)]).value == 30


def test_no_cutoff_is_advised_that_serves_a_demand_only_alone():
    data = crowded()
    data["workload"]["demands"] *= 3
    instance = pl.load(data)
    assert cutoff_override(instance, [0, 1])
    assert cutoff_override(instance, range(6)) is None
