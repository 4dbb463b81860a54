"""The explanation of a plan that a link's own `max_rate` limits."""

import planner as pl


def test_a_binding_cap_comes_first_with_its_field_and_raising_it_helps():
    edges = [{"a": "c", "b": "d", "max_rate": 0.1}, {"a": "a", "b": "b"}, {"a": "b", "b": "c"}]
    question = {
        "problem": "gossip_rates",
        "objective": "fastest_mixing",
        "message_size": "5 MB",
        "budget": {"node": 1},
        "topology": {"nodes": list("abcd"), "bandwidth": "50 Mbit/s", "edges": edges},
    }
    result = pl.solve(question)
    field = pl.explain(result).reasons[0].constraint
    assert field == "topology.edges[0].max_rate"
    assert pl.solve(question, overrides={field: 0.2}).value > 1.4 * result.value
