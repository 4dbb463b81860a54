"""The evaluator: objective, metrics and violations of gossip rates or averaging weights.

Rates are scored by the algebraic connectivity and effective resistances of their Laplacian L.
Synchronous weights are scored by the spectral radius of the mixing matrix I - L, without the
constant eigenvector.
"""

import math
import re

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.evaluation import Evaluation, Metric, Objective, Violation
from planner.models.gossip_rates.evaluation.all_reduce import all_reduce_times
from planner.models.gossip_rates.evaluation.constraints import node_loads, weight_constraints
from planner.models.gossip_rates.evaluation.convergence_metrics import convergence_metrics
from planner.models.gossip_rates.evaluation.objectives import (
    SpectralValues,
    matching_rates,
    spectral_values,
    total_resistance,
)
from planner.models.gossip_rates.evaluation.slow_links import edge_scope
from planner.models.gossip_rates.evaluation.violations import (
    clock_violations,
    connectivity_violations,
    limit_violations,
    listed_violations,
    missing_rounds,
    shape_violations,
)
from planner.models.gossip_rates.evaluation.warnings import bandwidth_warnings
from planner.models.gossip_rates.input.fields import ACCELERATED, SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.eigenvalues import fiedler
from planner.models.gossip_rates.laplacian.mixing import Spectrum, metropolis_spectrum, spectrum
from planner.models.gossip_rates.plan import GossipPlan, MatchingPlan
from planner.models.gossip_rates.view import NetworkView

MAXIMISED = ("fastest_mixing", "gradient_rate", "edge_selection")

_PLACES = re.compile(r"edge \d+ \(nodes (\d+) and (\d+)\)|node (\d+)")


def evaluate(instance: GossipRates, plan: GossipPlan) -> Evaluation:
    """Return the objective, metrics and violations of a plan.

    The objective is `None` if the plan does not match the network or disconnects it.
    """
    view = instance.view
    violations = list(shape_violations(view, plan))
    if violations:
        return _with_names(instance, _result(view, None, {}, violations))
    try:
        with np.errstate(all="ignore"):
            return _with_names(instance, _evaluate(instance, plan))
    except (ValueError, ArithmeticError):
        # `LinAlgError` is a `ValueError`.
        where = "rates too large, too small or too far apart to be evaluated"
        violation = Violation(code="rates-unreadable", constraint="plan.rate", where=where)
        return _result(view, None, {}, [violation])


def _with_names(instance: GossipRates, found: Evaluation) -> Evaluation:
    """Return an evaluation whose violations name workers as the instance does."""
    names = instance.topology.names()

    def name(match: re.Match[str]) -> str:
        return " - ".join(names[int(place)] for place in match.groups() if place)

    violations = (
        each.model_copy(update={"where": _PLACES.sub(name, each.where)})
        for each in found.violations
    )
    return found.model_copy(update={"violations": tuple(violations)})


def _evaluate(instance: GossipRates, plan: GossipPlan) -> Evaluation:
    view = instance.view
    rate, kept = _rates_and_kept_edges(view, plan)
    if view.objective in SYNCHRONOUS:
        return _evaluate_weights(instance, rate)
    limits = [*limit_violations(view, rate), *clock_violations(view, plan)]
    violations = [*limits, *missing_rounds(view, plan), *connectivity_violations(view, rate, kept)]
    needs_resistances = view.objective in ACCELERATED
    spectral = _spectral_values(view, rate, kept, needs_resistances=needs_resistances)
    total = total_resistance(view, rate) if view.objective == "total_resistance" else None
    value = {
        "fastest_mixing": spectral.connectivity if spectral.connectivity > 0 else None,
        "edge_selection": spectral.connectivity if spectral.connectivity > 0 else None,
        "fewest_messages": spectral.messages,
        "gradient_rate": spectral.gradient_rate,
        "total_resistance": total,
    }[view.objective]
    metrics = _metrics(view, rate, kept, spectral) | all_reduce_times(instance)
    warnings = () if value is None else tuple(bandwidth_warnings(instance, rate, metrics))
    evaluation = _result(view, value, metrics, violations)
    scope = edge_scope(instance, kept)
    return evaluation.model_copy(update={"scope": scope, "warnings": warnings})


def _evaluate_weights(instance: GossipRates, weight: FloatArray) -> Evaluation:
    view = instance.view
    mixing = spectrum(view.nodes, view.ends, weight, dense=True)
    metropolis = metropolis_spectrum(view.nodes, view.ends[view.usable])
    metrics: dict[str, Metric] = {
        "radius": mixing.radius,
        "steps_per_e": 1 / math.log(1 / mixing.radius) if 0 < mixing.radius < 1 else None,
        "rounds_to_1e-6": mixing.rounds,
        "smallest_eigenvalue": mixing.smallest,
        "metropolis_radius": metropolis.radius,
        "metropolis_rounds": metropolis.rounds,
        **all_reduce_times(instance),
    }
    if instance.message_size is not None and mixing.rounds is not None:
        # As in the all-reduces, a worker has one exchange at a time.
        metrics["seconds_to_1e-6"] = mixing.rounds * float(node_loads(view, weight != 0).max())
        metrics["consensus_time"] = metrics["seconds_to_1e-6"]
    constraints = weight_constraints(view, weight, np.array([mixing.smallest]))
    result = _result(view, mixing.radius, metrics, list(listed_violations(view, constraints)))
    warnings = tuple(bandwidth_warnings(instance, weight, metrics))
    notes = _stability_notes(mixing, metropolis) if instance.algorithm == "dsgd" else ()
    return result.model_copy(update={"warnings": warnings, "notes": notes})


def _stability_notes(mixing: Spectrum, metropolis: Spectrum) -> tuple[str, ...]:
    """Return a note if x <- W x - rate * gradient is stable for much smaller rates only."""
    # On a quadratic of curvature L, that update is stable for rates below (1 + lambda_min) / L.
    share = (1 + mixing.smallest) / (1 + metropolis.smallest)
    if not 0 < share < 0.5:
        return ()
    return (
        "Average after the gradient step, x <- W (x - lr g). The order x <- W x - lr g is stable "
        f"only up to {share:.2g} times the learning rate of Metropolis weights; `min_eigenvalue` "
        "raises that.",
    )


def _spectral_values(
    view: NetworkView, rate: FloatArray, kept: np.ndarray, *, needs_resistances: bool
) -> SpectralValues:
    """Return the spectral values, omitting optional resistances if memory runs out."""
    try:
        return spectral_values(view, rate, kept, needs_resistances=needs_resistances)
    except MemoryError:
        if needs_resistances:
            raise
    mixing, _ = fiedler(view.nodes, view.ends[kept], rate[kept])
    return SpectralValues(mixing, None, float(view.cost @ rate))


def _result(
    view: NetworkView, value: float | None, metrics: dict[str, Metric], violations: list[Violation]
) -> Evaluation:
    if value is not None and not math.isfinite(value):
        raise OverflowError(view.objective)
    objective = Objective(
        name=view.objective,
        value=value,
        unit=view.unit if view.objective in MAXIMISED else "1",
        sense="max" if view.objective in MAXIMISED else "min",
    )
    return Evaluation(objectives=(objective,), metrics=metrics, violations=tuple(violations))


def _rates_and_kept_edges(view: NetworkView, plan: GossipPlan) -> tuple[FloatArray, np.ndarray]:
    kept = view.usable.copy()
    if isinstance(plan, MatchingPlan):
        return matching_rates(view, plan), kept
    kept[plan.dropped] = False
    return plan.rate, kept


def _metrics(
    view: NetworkView, rate: FloatArray, kept: np.ndarray, spectral: SpectralValues
) -> dict[str, Metric]:
    busy = node_loads(view, rate)
    decay_rate = own_decay_rate = spectral.connectivity / 2
    if view.objective in ACCELERATED:
        # A2CiD2 (arXiv 2306.08289) guarantees 1 / (2 sqrt(chi1 chi2)).
        own_decay_rate = (spectral.gradient_rate or 0) / math.sqrt(2)
    total_rate = float(rate.sum())
    return {
        "lambda_2": spectral.connectivity,
        "largest_resistance": spectral.resistance,
        "chi1": 1 / spectral.connectivity if spectral.connectivity > 0 else None,
        "chi2": None if spectral.resistance is None else spectral.resistance / 2,
        "messages": spectral.messages,
        "gradient_rate": spectral.gradient_rate,
        "total_cost": spectral.cost,
        "total_rate": total_rate,
        "edges_used": int((rate > 0).sum()),
        "edges_dropped": int((~kept).sum()),
        "busiest_worker": int(busy.argmax()),
        "busiest_worker_load": float(busy.max()),
        "consensus_time": math.log(1e6) / own_decay_rate if own_decay_rate > 0 else None,
        "seconds_to_1e-3": math.log(1e3) / decay_rate if decay_rate > 0 else None,
        "seconds_to_1e-6": math.log(1e6) / decay_rate if decay_rate > 0 else None,
        "averages_to_1e-6": total_rate * math.log(1e6) / decay_rate if decay_rate > 0 else None,
        "tree_messages": 2 * (view.nodes - 1),
        **convergence_metrics(view, rate, spectral.connectivity, spectral.resistance),
    }
