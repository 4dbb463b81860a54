"""How large an instance is for each kind of search, without any protocols."""

from collections.abc import Callable

from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.view import View

CELLS = 50_000_000
"""Most slots of the hyperperiod, over all pools, of a table of what is free."""
QUICK = 100
"""Tasks up to which the proof of a bound takes well below a second."""
INTERVALS = 150_000
"""Most intervals of a model with windows that is built."""
FEW = 40_000
"""Intervals up to which the model with windows is the first choice."""
CROWD, CROWDED = 25, 10_000
"""Demands, and their intervals, from which on a local search finds better plans than one model."""
ROUND = 12
"""Demands that the first round of the local search plans again."""
PAIRS = 1_000_000
"""Most pairs of alternatives that are compared phase by phase."""
_SEGMENTS = 12
"""Intervals of an offered protocol on scarce pools; a guess that need not be exact."""
Refusal = Callable[[EntanglementScheduling], str | None]


def intervals(instance: EntanglementScheduling) -> int:
    """Return about how many intervals a model with windows has."""
    view = instance.view
    counts = [view.hyperperiod // want.period for want in view.demands]
    if view.is_rigid:
        held = [len(shapes[0].pool) for shapes in view.shapes]
    else:
        held = [_SEGMENTS * instance.protocols.most] * len(counts)
    return sum(count * each for count, each in zip(counts, held, strict=True))


def pairs(instance: EntanglementScheduling) -> int:
    """Return how many pairs of alternatives there may be."""
    most = 1 if instance.view.is_rigid else instance.protocols.most
    return (most * len(instance.view.demands)) ** 2 // 2


def fixed(refuses: Refusal) -> Refusal:
    """Return the refusals of a method or model that needs a fixed number of qubits per node."""
    why = "it does not allocate `qubit_budget`, and needs each node's `communication_qubits`"
    return lambda instance: why if instance.topology.qubit_budget else refuses(instance)


def refuses_windows(instance: EntanglementScheduling) -> str | None:
    """Return why an instance is not for a model with windows."""
    if intervals(instance) <= INTERVALS:
        return None
    return "its repetitions have too many intervals; use `lns`, or `strict` where jitter is zero"


def refuses_phases(instance: EntanglementScheduling) -> str | None:
    """Return why an instance is not for a model of phases."""
    if pairs(instance) <= PAIRS:
        return None
    return "it has too many pairs of alternatives; use `lns`"


def refuses_table(instance: EntanglementScheduling) -> str | None:
    """Return why an instance is not for a table of what is free in each slot."""
    if holds_table(instance.view):
        return None
    return "its table of free qubits would be too large; `strict` needs none"


def refuses_operations(instance: EntanglementScheduling) -> str | None:
    """Return why the operations of an instance cannot be placed."""
    view = instance.view
    if view.is_rigid:
        return "rigid tasks have no operations to place; `windows` is exact for them"
    if instance.objective == "goodput":
        return (
            "success probability is not additive over operations; `windows` chooses among "
            "candidate protocols"
        )
    if _SEGMENTS * sum(view.hyperperiod // want.period for want in view.demands) > INTERVALS:
        return "there are too many repetitions; `lns` plans them with candidate protocols"
    return None


def holds_table(view: View) -> bool:
    """Return whether a table of pools and slots fits into memory."""
    return len(view.pools) * view.hyperperiod <= CELLS


def is_quick(instance: EntanglementScheduling) -> bool:
    """Return whether no protocols have to be searched for; scheduling looks at the clock."""
    return instance.view.is_rigid and len(instance.view.demands) <= QUICK


def has_many_demands(instance: EntanglementScheduling) -> bool:
    """Return whether a local search may improve on what one model has found."""
    return len(instance.view.demands) > ROUND and not instance.view.network.spare


def _is_crowded(instance: EntanglementScheduling) -> bool:
    is_large = len(instance.view.demands) >= CROWD and intervals(instance) >= CROWDED
    return is_large and holds_table(instance.view)


def fits_strict(instance: EntanglementScheduling) -> str | None:
    """Return why phases are the best choice: nothing else is to choose, or can be held."""
    if _is_crowded(instance):
        return None
    if all(want.jitter == 0 for want in instance.view.demands):
        return "jitter is zero, so only the phases have to be chosen"
    if intervals(instance) > FEW and not holds_table(instance.view):
        return "the hyperperiod is long, and phases do not depend on it"
    return None


def fits_windows(instance: EntanglementScheduling) -> str | None:
    """Return why one model is the best choice, where it is."""
    is_small = intervals(instance) <= FEW and not _is_crowded(instance)
    return "the instance is small enough for one exact model" if is_small else None
