"""Diagnosis of a demand without a usable protocol, with the best attainable rate or fidelity."""

from planner.models.entanglement_scheduling.compiled.demands import DemandSpec
from planner.models.entanglement_scheduling.compiled.periods import rate_to_request
from planner.models.entanglement_scheduling.evaluation.warnings import link_name
from planner.models.entanglement_scheduling.proofs.conflicts import ConflictOracle
from planner.models.entanglement_scheduling.proofs.diagnosis.alone import (
    attainable,
    in_words,
    is_served_under,
)
from planner.models.entanglement_scheduling.proofs.diagnosis.relaxations import (
    highest_fidelity,
    more_distillation,
    more_protocols,
)
from planner.models.entanglement_scheduling.protocols.candidates import (
    CandidateProtocol,
    all_candidates,
)
from planner.models.entanglement_scheduling.protocols.routes import is_connected, routes_of
from planner.models.entanglement_scheduling.view import View

_HINT = (
    " Other protocols may work: `protocols.routes`, `protocols.most`, "
    "`protocols.schemes` and `protocols.distillation` select the candidates."
)

HOPELESS_SHARE = 0.01
"""Share of a requested rate below which a link alone is named as the cause."""


def why_unserved(view: View, demand: int, *, round_down: bool = True) -> str:
    """Return why no alternative of a demand can run: too long, too many qubits, or none at all.

    With `round_down`, a suggested rate is rounded so that it gives a long enough period.
    """
    spec, shapes = view.demands[demand], view.shapes[demand]
    fitting = [shape for shape in shapes if shape.length <= spec.period]
    if fitting:
        oracle = ConflictOracle(view)
        pools = [
            pool
            for index in range(len(shapes))
            for pool, spans in oracle.levels(demand, index).items()
            if len(spans) > view.capacity[pool]
        ]
        name = view.pools[pools[0]] if pools else "a pool"
        message = (
            f"Every protocol that fits into the period needs more of {name} than is available."
        )
        return message + candidate_hint(view)
    if shapes:
        shortest = min(shape.length for shape in shapes)
        if view.is_rigid:
            return (
                f"It takes {shortest} slots, its period has {spec.period}. "
                f"Lengthen the period to at least {shortest} slots."
            )
        return (
            f"The shortest protocol takes {shortest} slots, its period has {spec.period}. "
            f"Ask for at most {_highest_rate(view, shortest, round_down):.6g} pairs per second."
        )
    return why_no_candidate(view, spec, round_down=round_down)


def _highest_rate(view: View, period: int, round_down: bool) -> float:
    return rate_to_request(period, view.slot) if round_down else 1 / (period * view.slot)


def candidate_hint(view: View) -> str:
    """Return which fields select the candidate protocols; nothing for tasks of given shape."""
    return "" if view.is_rigid else _HINT


def why_no_candidate(view: View, demand: DemandSpec, *, round_down: bool) -> str:
    """Return why no protocol serves a demand in time, and what would change that."""
    if demand.source is None or demand.target is None or demand.min_fidelity is None:
        return "It has no candidate protocol."
    names = view.network.names[demand.source], view.network.names[demand.target]
    if not is_connected(view.network, demand.source, demand.target):
        return f"No links lead from {names[0]} to {names[1]}. Add some to `topology.links`."
    between = f"from {names[0]} to {names[1]}"
    if view.with_qubits(view.network.communication).candidates_for(demand, view.instance.protocols):
        return f"Its protocols {between} need more qubits in all. Raise `topology.qubit_budget`."
    if view.counts_pairs:
        return _why_not_delivered(view, demand, between)
    longer = _candidates(view, demand, demand.min_fidelity)
    if longer:
        shortest = min(candidate.shape.length for candidate in longer)
        message = (
            f"The shortest protocol found {between} that reaches a fidelity of "
            f"{demand.min_fidelity:g} takes {shortest} slots, its period has {demand.period}. "
            f"Ask for at most {_highest_rate(view, shortest, round_down):.6g} pairs per second"
        )
    else:
        best = highest_fidelity(lambda own: _candidates(view, demand, own), demand.min_fidelity)
        reached = (
            "" if best is None else f"; with no limit on duration, a protocol reaches {best:g}"
        )
        message = (
            f"No candidate protocol {between} reaches a fidelity of {demand.min_fidelity:g}"
            f"{reached}. Lower `min_fidelity`, or give better links under `hardware.capabilities`"
        )
    return message + _settings_hint(view, demand)


def _slow_link(view: View, demand: DemandSpec) -> str:
    """Return which link of the only route is far too slow for a demand, if any."""
    network = view.network
    routes = routes_of(network, *demand.ends_and_fidelity[:2], view.instance.protocols.routes)
    for link in routes[0] if len(routes) == 1 else ():
        rate = max(setting.rate for setting in network.settings[link])
        qubits = network.communication[network.ends[link]].min()
        if rate * qubits < HOPELESS_SHARE * demand.requested_rate:
            return (
                f"The link {link_name(view, link)} generates at most {rate:.2g} pairs per second "
                "and qubit. Divide it by repeaters, or ask for less"
            )
    return ""


def _why_not_delivered(view: View, demand: DemandSpec, between: str) -> str:
    """Return what a demand for delivered pairs can get instead, and what else to change."""
    if is_served_under(view, demand, view.instance.protocols):
        return (
            "It can be served alone, but the search found no period for it beside the others. "
            "If a time limit ended the search, raise that."
        )
    more = "raise `topology.qubit_budget`" if view.network.spare else "add qubits"
    fix = _slow_link(view, demand) or f"Ask for less, improve the links, or {more}"
    if demand.request.confidence is not None:
        fix += ", or lower `confidence` or lengthen `window`"
    fix += _settings_hint(view, demand)
    nearest = in_words(view, demand, attainable(view, demand))
    return f"No candidate protocol {between} meets its targets: {nearest}. {fix}"


def _candidates(view: View, demand: DemandSpec, fidelity: float) -> list[CandidateProtocol]:
    source, target, _ = demand.ends_and_fidelity
    rules = view.instance.protocols
    return all_candidates(view.network, source, target, fidelity, rules, for_lanes=False)


def _settings_hint(view: View, demand: DemandSpec) -> str:
    """Return the end of a list of fixes: the settings under which a demand would be served."""
    helping = helpful_rules(view, demand)
    return f", or write {' or '.join(helping)}." if helping else "."


def helpful_rules(view: View, demand: DemandSpec) -> list[str]:
    """Return, as text, the settings under which a demand has a candidate protocol."""
    rules = view.instance.protocols
    serve = is_served_under if view.counts_pairs else View.candidates_for
    more = (*more_protocols(rules), *more_distillation(rules))
    return [text for text, other in more if serve(view, demand, other)]
