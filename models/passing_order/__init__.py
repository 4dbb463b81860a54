"""The passing orders of robots on fixed paths: instance, plan and certificate."""

from planner.models.base.problem_model import ProblemModel
from planner.models.passing_order.certificate import CERTIFICATES, check_certificate
from planner.models.passing_order.evaluate import METRICS, evaluate
from planner.models.passing_order.instance import PassingOrder as Instance
from planner.models.passing_order.plan import PLANS
from planner.models.passing_order.table import explain, table

MODEL = ProblemModel(
    instance=Instance,
    plans=PLANS,
    certificates=CERTIFICATES,
    evaluate=evaluate,
    check_certificate=check_certificate,
    metrics=METRICS,
    table=table,
    explain=explain,
)
