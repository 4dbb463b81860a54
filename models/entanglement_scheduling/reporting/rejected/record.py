"""The findings about one rejected demand, and their wording.

A `Rejection` names the bottleneck, which is a pool: the communication or the storage qubits of one
node. It also lists relaxations, which are single changes that would each let the demand be inserted
into the schedule. `describe_rejection` words both, and `describe_fixes` only the relaxations.
"""

from dataclasses import dataclass

from planner.models.entanglement_scheduling.compiled.demands import DemandSpec
from planner.models.entanglement_scheduling.compiled.periods import rate_to_request
from planner.models.entanglement_scheduling.evaluation.pool_limits import pool_words
from planner.models.entanglement_scheduling.view import View


@dataclass(frozen=True, slots=True, kw_only=True)
class Rejection:
    """What keeps one demand out of a schedule; every other demand stays as it is.

    A relaxation is `None` where none of those tried admits the demand.
    """

    demand: int
    pool: int | None = None
    """The busiest pool among those that it needs; `None` if no protocol serves the demand."""
    utilisation: float | None = None
    """Share of that pool's qubit-slots that the schedule holds."""
    with_demand: float | None = None
    """The same with the demand, by the protocol that needs least of the pool."""
    fits: bool = False
    """Whether it was found to fit into the free slots as it is."""
    period: int | None = None
    """Shortest of the longer periods tried at which it would fit, in slots."""
    rate: float | None = None
    """Highest of the lower rates tried at which it would fit, in pairs per second."""
    min_fidelity: float | None = None
    """Highest of the lower fidelities, by steps of 0.05, at which it would fit."""
    qubit: int | None = None
    """A pool in which one more qubit would admit it."""
    rules: tuple[str, ...] = ()
    """Settings of `protocols` and `topology` that would each admit it."""
    message: str = ""


def describe_rejection(view: View, demand: DemandSpec, rejection: Rejection) -> str:
    """Return the bottleneck and what would admit the demand, in words."""
    assert rejection.pool is not None
    assert rejection.utilisation is not None
    assert rejection.with_demand is not None
    bottleneck = (
        f"The plan uses {100 * rejection.utilisation:.1f} % of the time of "
        f"{pool_words(view, rejection.pool)}; with this demand it would use "
        f"{100 * rejection.with_demand:.1f} %."
    )
    if rejection.fits:
        return f"It fits into the slots that the schedule leaves free. {bottleneck}"
    return bottleneck + describe_fixes(view, demand, rejection)


def _one_more_qubit_in_words(view: View, pool: int) -> str:
    """Return the phrase for one more qubit in a pool, such as "one more storage qubit at A"."""
    if view.is_rigid:
        return f"one more qubit like {view.pools[pool]}"  # The name of the pool.
    # Pool 2 v holds the communication qubits of node v, and pool 2 v + 1 its storage qubits.
    use = "storage" if pool % 2 else "communication"
    return f"one more {use} qubit at {view.network.names[pool // 2]}"


def describe_fixes(view: View, demand: DemandSpec, rejection: Rejection) -> str:
    """Return the relaxations in one sentence, empty where there are none."""
    fixes = []
    if rejection.period is not None:
        rate = f"{rate_to_request(rejection.period, view.slot):.6g} pairs per second"
        if view.is_rigid:
            fixes.append(f"with a period of {rejection.period} slots ({rate})")
        else:
            fixes.append(f"at {rate}")
    elif rejection.rate is not None:
        fixes.append(f"at {rejection.rate:g} pairs per second")
    if rejection.min_fidelity is not None:
        fixes.append(f"with `min_fidelity` {rejection.min_fidelity:g}")
    if rejection.qubit is not None:
        fixes.append(f"with {_one_more_qubit_in_words(view, rejection.qubit)}")
    fixes += [f"with {text}" for text in rejection.rules]
    if not fixes:
        return ""

    tried = "all starts" if _tries_all_starts(view, demand) else "strictly periodic starts"
    return f" With the other demands unchanged, it fits {' or '.join(fixes)} ({tried} were tried)."


def _tries_all_starts(view: View, demand: DemandSpec) -> bool:
    """Return whether the relaxations were tested with every start that a demand allows.

    Otherwise they were tested only with strictly periodic starts.
    """
    # `jitter` limits the deviation from the period, in slots. All starts are tried if it is `None`
    # (no limit), and also if it is 0, which allows only strictly periodic ones.
    if demand.jitter:
        return False

    has_budget_to_divide = view.network.spare_qubits != 0
    return not has_budget_to_divide
