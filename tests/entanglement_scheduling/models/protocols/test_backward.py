from repeats import ALL, repeated

from planner.models.entanglement_scheduling.protocols.chain import chain_of
from planner.models.entanglement_scheduling.protocols.pareto import backward
from planner.models.entanglement_scheduling.protocols.pareto.search import chain_labels


@repeated(
    ("communication", "storage"), [(1, 3), (2, 1), ((1, 2, 1), (2, 0, 4))], quick=1, in_ci=ALL
)
def test_early_termination_gives_the_same_placement_as_exhausting_the_retries(
    network, monkeypatch, communication, storage
):
    links = [(0, 1), (1, 2)]
    line = network(links, [[(0.9, 50.0)]] * 2, communication=communication, storage=storage)
    chain = chain_of(line, [0, 1], 0)
    trees = chain_labels(chain, ("bbpssw",)).trees[:12]

    def protocols():
        return [[each.protocol for each in backward.place_backward(chain, tree)] for tree in trees]

    early = protocols()
    monkeypatch.setattr(backward._BackwardScheduler, "give_up_if_blocked", lambda *_: None)
    assert early == protocols()
    assert any(early)
    assert not all(early)
