"""What an instance, a plan and a proof are."""

from planner.models.base.problem_model import ProblemModel
from planner_dummy.models.certificate import (
    PriceCertificate,
    TooFewCertificate,
    TriedAllCertificate,
)
from planner_dummy.models.check import check_certificate
from planner_dummy.models.evaluate import evaluate
from planner_dummy.models.instance import Choosing
from planner_dummy.models.plan import ExplicitPlan, RulePlan

MODEL = ProblemModel(
    instance=Choosing,
    plans=(ExplicitPlan, RulePlan),
    certificates=(PriceCertificate, TriedAllCertificate, TooFewCertificate),
    evaluate=evaluate,
    check_certificate=check_certificate,
)
