"""A problem with only what "Adding a problem" requires: no hook, and no array in its plan."""

from pathlib import Path
from typing import Literal

from planner.catalog.problem import Problem
from planner.models.base import instance as base
from planner.models.base.artefacts import Certificate, Plan
from planner.models.base.evaluation import CheckedBound, Evaluation, Objective, Reason, Violation
from planner.models.base.problem_model import ProblemModel
from planner.models.base.record import Count
from planner.solvers.contract import Answer, Method
from planner.solvers.problem_solver import ProblemSolver


class Renting(base.Instance):
    """Rent the fewest GPUs that meet a demand."""

    problem: Literal["minimal"]
    schema_version: Literal[1]
    demand: Count
    stock: Count


class Rental(Plan):
    """The number of rented GPUs."""

    kind: Literal["rental"] = "rental"
    gpus: Count


class DemandBound(Certificate):
    """No plan rents less than the demand."""

    kind: Literal["demand"] = "demand"
    value: float


def evaluate(instance, plan):
    violations = ()
    if not instance.demand <= plan.gpus <= instance.stock:
        violations = (Violation(code="wrong-count", constraint="demand", where="the plan"),)
    objective = Objective(name="gpus", value=float(plan.gpus), unit="1")
    return Evaluation(objectives=(objective,), metrics={}, violations=violations)


def check(instance, certificate):
    if certificate.value != instance.demand:
        wrong = Violation(code="certificate-value", constraint="certificate", where="value")
        return CheckedBound(bounds={}, violations=(wrong,))
    if instance.demand > instance.stock:
        reason = Reason(code="too-few", constraint="stock", where="GPUs", message="Add GPUs.")
        return CheckedBound(bounds={}, infeasible=True, reasons=(reason,))
    return CheckedBound(bounds={"gpus": certificate.value})


def rent(instance, run):
    certificate = DemandBound(value=float(instance.demand))
    if instance.demand > instance.stock:
        return Answer(infeasible=True, certificate=certificate)
    return Answer(plan=Rental(gpus=instance.demand), certificate=certificate)


MODEL = ProblemModel(
    instance=Renting,
    plans=(Rental,),
    certificates=(DemandBound,),
    evaluate=evaluate,
    check_certificate=check,
)
SOLVER = ProblemSolver(
    methods=(Method(name="rent", proves="exact", entry=f"{__name__}:rent", summary="Rent them."),)
)
PROBLEM = Problem(
    name="minimal",
    title="Renting GPUs",
    summary="Rent the fewest GPUs that meet a demand.",
    models=__name__,
    solvers=__name__,
    instances=str(Path(__file__).parent / "instances"),
)
