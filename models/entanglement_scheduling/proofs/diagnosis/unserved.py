"""Diagnosis of a demand without a usable protocol, with the best attainable rate or fidelity.

A demand must run a protocol that reaches its fidelity once in each period. It is unserved if none
of its candidate protocols fits into that period and the qubits, even without other demands.
`why_unserved` finds the cause, and the changes that were found to serve it.

The shape of a candidate says how many time slots it takes, and which qubits it holds. A rigid task
has one shape, which is given in the input. A rate normally counts runs of the protocol. If the view
`counts_pairs`, it counts delivered pairs instead, so a protocol's success probability matters too.
"""

from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable
from planner.models.entanglement_scheduling.compiled.demands import DemandSpec
from planner.models.entanglement_scheduling.compiled.periods import rate_to_request
from planner.models.entanglement_scheduling.compiled.shape import levels_of
from planner.models.entanglement_scheduling.evaluation.warnings import link_name
from planner.models.entanglement_scheduling.input.hardware import discard_field
from planner.models.entanglement_scheduling.proofs.diagnosis.alone import attainable, in_words
from planner.models.entanglement_scheduling.proofs.diagnosis.relaxations import (
    highest_fidelity,
    more_distillation,
    more_protocols,
)
from planner.models.entanglement_scheduling.proofs.diagnosis.single_demand import (
    is_rejected_by_user,
    is_served_under,
)
from planner.models.entanglement_scheduling.protocols.candidates import (
    CandidateProtocol,
    all_candidates,
)
from planner.models.entanglement_scheduling.protocols.paths import is_connected
from planner.models.entanglement_scheduling.protocols.routes import routes_of
from planner.models.entanglement_scheduling.view import View

HOPELESS_SHARE = 0.01
"""A link is named as the cause if it generates less than this share of the requested rate."""


def why_unserved(view: View, demand: int) -> str:
    """Return why a demand cannot run: it has no protocol, or they are too long or too large."""
    spec = view.demands[demand]
    shapes = view.shapes[demand]
    if not shapes:
        return _why_no_candidate(view, spec)

    # The demand is known to be unserved, so a shape that is short enough must need too many qubits.
    shortest = min(shape.length for shape in shapes)
    if shortest <= spec.period:
        name = _overloaded_pool(view, demand)
        return f"Every protocol that fits into the period needs more of {name} than is available."

    if view.is_rigid:
        return (
            f"It takes {shortest} slots, its period has {spec.period}. "
            f"Lengthen the period to at least {shortest} slots."
        )
    return (
        f"The shortest protocol takes {shortest} slots, its period has {spec.period}. "
        f"Ask for at most {rate_to_request(shortest, view.slot):.6g} pairs per second."
    )


def _overloaded_pool(view: View, demand: int) -> str:
    """Return the name of the first qubit pool that a shape of the demand overloads on its own."""
    # All shapes fit into the period: longer protocols are no candidates, and a task has one shape.
    for shape in view.shapes[demand]:
        for pool, levels in levels_of(shape).items():
            peak_qubits = len(levels)  # There is one level for each qubit that is held at once.
            if peak_qubits > view.pool_qubits[pool]:
                return view.pools[pool]
    return "a pool"


def _why_no_candidate(view: View, demand: DemandSpec) -> str:
    """Return why the search found no candidate protocol for a demand, and what would help."""
    # Only rigid tasks may omit these.
    if demand.source is None or demand.target is None or demand.min_fidelity is None:
        return "It has no candidate protocol."

    source, target = view.network.names[demand.source], view.network.names[demand.target]
    if not is_connected(view.network, demand.source, demand.target):
        return f"No `topology.links` lead from {source} to {target}."

    between = f"from {source} to {target}"

    # To test whether the qubit budget is the cause, give every node the most communication qubits
    # that it could get. Without a budget, this changes nothing, so there are again no candidates.
    without_budget = view.with_qubits(view.network.communication_qubits)
    if without_budget.candidates_for(demand, view.instance.protocols):
        return f"Its protocols {between} need more qubits in all than `topology.qubit_budget`."

    if view.counts_pairs:
        return _why_not_delivered(view, demand, between)

    # Either the protocols that reach the fidelity are too long, or there are none.
    too_long = _candidates_of_any_length(view, demand, demand.min_fidelity)
    if too_long:
        shortest = min(candidate.shape.length for candidate in too_long)
        message = (
            f"The shortest protocol found {between} that reaches a fidelity of "
            f"{demand.min_fidelity:g} takes {_exceeded_limit(view, demand, shortest)}"
        )
    else:
        best = highest_fidelity(
            lambda fidelity: _candidates_of_any_length(view, demand, fidelity), demand.min_fidelity
        )
        reached = ""
        if best is not None:
            reached = f"; with no limit on duration, a protocol reaches {best:g}"
        message = (
            f"No candidate protocol {between} reaches a fidelity of {demand.min_fidelity:g}"
            f"{reached}"
        )
    return message + _settings_hint(view, demand)


def _exceeded_limit(view: View, demand: DemandSpec, length: int) -> str:
    """Return a protocol's length, and the cutoff or else the period that it exceeds."""
    physics = view.network.physics
    if physics.cutoff and length > physics.max_length:
        return (
            f"{readable(length * view.slot, DURATION)}, but "
            f"`{discard_field(view.instance.hardware)}` discards pairs after "
            f"{readable(physics.cutoff, DURATION)}"
        )
    return (
        f"{length} slots, its period has {demand.period}. "
        f"Ask for at most {rate_to_request(length, view.slot):.6g} pairs per second"
    )


def _slow_link(view: View, demand: DemandSpec) -> str:
    """Return a sentence on a link of a demand's only route that is far too slow, if any is."""
    network = view.network
    source, target, _ = demand.ends_and_fidelity
    routes = routes_of(network, source, target, view.instance.protocols.routes)
    if len(routes) != 1:
        return ""

    for link in routes[0]:
        rate = max(setting.stated_rate for setting in network.settings[link])
        # Each parallel generation needs a communication qubit at both ends of the link.
        qubits = network.communication_qubits[network.ends[link]].min()
        if rate * qubits < HOPELESS_SHARE * demand.requested_rate:
            return (
                f" The link {link_name(view, link)} generates at most {rate:.2g} pairs per second "
                "and qubit."
            )
    return ""


def _why_not_delivered(view: View, demand: DemandSpec, between: str) -> str:
    """Return what a demand for delivered pairs can get instead."""
    if is_rejected_by_user(view, demand):
        return "`limits.without_lanes` rejects it."

    # The demand has no candidate in the period that it was given beside the other demands. This
    # test takes it alone, and leaves the period open unless the user has set it.
    if is_served_under(view, demand, view.instance.protocols):
        return "It can be served alone, but the search found no period for it beside the others."

    # `attainable` searches for lower rates and fidelities at which the demand is served alone.
    nearest = in_words(view, demand, attainable(view, demand))
    message = f"No candidate protocol {between} meets its targets: {nearest}"
    return message + _settings_hint(view, demand) + _slow_link(view, demand)


def _candidates_of_any_length(
    view: View, demand: DemandSpec, fidelity: float
) -> list[CandidateProtocol]:
    """Return the protocols that reach a fidelity, even if they outlast the period or cutoff."""
    # This is called only if rates count runs. A protocol then has no parallel copies (lanes).
    source, target, _ = demand.ends_and_fidelity
    rules = view.instance.protocols
    network = view.network.without_cutoff()
    return all_candidates(network, source, target, fidelity, rules, for_lanes=False)


def _settings_hint(view: View, demand: DemandSpec) -> str:
    """Return the end of a message: the settings under which a demand would be served."""
    rules = view.instance.protocols

    # If rates count runs rather than delivered pairs, any candidate protocol serves the demand, so
    # the test is whether `candidates_for` returns any. Both tests take (view, demand, rules).
    is_served = is_served_under if view.counts_pairs else View.candidates_for

    # Each is a pair: a setting as the user would write it, and the rules with that setting.
    wider_searches = (*more_protocols(rules), *more_distillation(rules))
    helpful = [text for text, wider in wider_searches if is_served(view, demand, wider)]
    return f". Alone, it is served with {' or '.join(helpful)}." if helpful else "."
