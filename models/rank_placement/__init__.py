"""The rank order of a training job on a fabric: instance, plan, evaluator and bounds."""

from planner.models.base.problem_model import ProblemModel
from planner.models.rank_placement.certificate import CERTIFICATES, check_certificate
from planner.models.rank_placement.evaluate import METRICS, evaluate
from planner.models.rank_placement.explain import explain
from planner.models.rank_placement.instance import RankPlacement as Instance
from planner.models.rank_placement.plan import PLANS
from planner.models.rank_placement.table import table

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
