"""A plan, what it is worth, and how it is shown."""

import math
from typing import Literal

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.artefacts import Certificate, Plan
from planner.models.base.evaluation import Evaluation, Objective, Reason, Violation
from planner.models.base.measures import Measure, unit_name
from planner.models.base.quantities import DURATION, SIZE
from planner.models.base.readable import readable
from planner.models.base.table import Column, Table, pick
from planner.models.gradient_compression.certificate import PricesCertificate
from planner.models.gradient_compression.instance import GradientCompression, View, ends, of
from planner.models.gradient_compression.warnings import warnings

VIOLATIONS = {
    "choice-not-offered": ("A layer has no choice, or one that is not among its rows.", "`rank3`"),
    "error-over-budget": ("The errors add up to more than the budget.", "23 of 22"),
}
REASONS = {"error-price": ("What a larger error budget would save.", "128 B per unit of error")}
METRICS = {
    "size": Measure(meaning="Bytes sent per step.", unit=SIZE, is_main=True),
    "finish_time": Measure(
        meaning="Time at which the last gradient has arrived.", unit=DURATION, is_main=True
    ),
    "error": Measure(meaning="Sum of the errors of all layers.", is_main=True),
    "error_budget": Measure(meaning="The limit on the total error."),
    "gain": Measure(
        meaning="Objective of `uniform` divided by this plan's.", sense="max", is_main=True
    ),
    "mean_bits": Measure(meaning="Bits sent per parameter."),
}


class ChoicesPlan(Plan):
    """One choice per layer, both by name, in any order."""

    kind: Literal["choices"] = "choices"
    layer: tuple[str, ...]
    choice: tuple[str, ...]

    def chosen(self, view: View) -> IntArray:
        """Return the column of each layer of the view, -1 where it has none."""
        named = dict(zip(self.layer, self.choice, strict=False))
        layers = zip(view.layers, view.choices, strict=True)
        return np.array([own.get(named.get(layer, ""), -1) for layer, own in layers])


PLANS = (ChoicesPlan,)


def evaluate(instance: GradientCompression, plan: ChoicesPlan) -> Evaluation:
    """Return size, error and, with a link, the finish time."""
    view, name = instance.view, instance.objective
    chosen, metrics = plan.chosen(view), {}
    broken = [
        Violation(code="choice-not-offered", constraint="choices", where=view.layers[at])
        for at in np.flatnonzero(chosen < 0)[:20]
    ]
    if not len(plan.layer) == len(plan.choice) == len(chosen):
        where = f"{len(plan.layer)} layers and {len(plan.choice)} choices, not {len(chosen)}"
        broken.append(Violation(code="plan-shape", constraint="plan", where=where))
    if not broken:
        size, error = math.fsum(of(view.size, chosen)), math.fsum(of(view.error, chosen))
        metrics = {"size": size, "error": error, "error_budget": instance.error_budget}
        if instance.link is not None:
            metrics["finish_time"] = float(ends(view.ready, of(view.time, chosen)).max())
        if instance.uniform is not None and metrics[name]:
            metrics["gain"] = view.value(view.uniform(instance.uniform)) / metrics[name]
        if instance.parameters is not None:
            metrics["mean_bits"] = 8 * size / instance.parameters
        if error > instance.error_limit:
            code, over = "error-over-budget", error - instance.error_budget
            broken.append(
                Violation(code=code, constraint="budget", where="total error", amount=over)
            )
    objective = Objective(name=name, value=metrics.get(name), unit=unit_name(METRICS[name].unit))
    return Evaluation(
        objectives=(objective,),
        metrics=metrics,
        violations=tuple(broken),
        notes=tuple(instance.view.lookalikes()),
        warnings=tuple(warnings(instance, chosen)) if metrics else (),
    )


def table(instance: GradientCompression, plan: ChoicesPlan) -> Table:
    """Return a row per layer, in the order of sending."""
    view, chosen = instance.view, plan.chosen(instance.view)

    def make(rows: IntArray) -> list[Column]:
        return [
            Column("layer", pick(view.layers, rows)),
            Column("choice", np.array([list(view.choices[at])[chosen[at]] for at in rows], object)),
            Column("size", view.size[rows, chosen[rows]], SIZE),
            Column("error", view.error[rows, chosen[rows]]),
        ]

    return Table("layers", len(chosen), make)


def explain(
    instance: GradientCompression, plan: ChoicesPlan, certificate: Certificate | None
) -> list[Reason]:
    """Return the price of error."""
    if not isinstance(certificate, PricesCertificate):
        return []
    message = "A larger error budget would save nothing, even if layers could mix their choices."
    if certificate.price:
        saved = readable(certificate.price, SIZE if instance.objective == "size" else DURATION)
        message = f"Near this budget, each extra unit of error saves about {saved}."
    return [Reason(code="error-price", constraint="budget", where="all layers", message=message)]
