"""The split of a neural network between device and cloud: instance, plan and certificates."""

from planner.models.base.problem_model import ProblemModel
from planner.models.network_split.certificate import CERTIFICATES, check_certificate
from planner.models.network_split.evaluate import METRICS, PLANS, evaluate, explain, table
from planner.models.network_split.instance import NetworkSplit as Instance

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
