"""Job scheduling: jobs of stages on executors, the replay of a dispatch rule, and bounds."""

from planner.models.base.matching import unchanged
from planner.models.base.problem_model import ProblemModel
from planner.models.job_scheduling.certificate import CERTIFICATES, check_certificate
from planner.models.job_scheduling.evaluate import METRICS, evaluate
from planner.models.job_scheduling.instance import JobScheduling as Instance
from planner.models.job_scheduling.plan import PLANS
from planner.models.job_scheduling.table import explain, table

MODEL = ProblemModel(
    instance=Instance,
    plans=PLANS,
    certificates=CERTIFICATES,
    evaluate=evaluate,
    check_certificate=check_certificate,
    metrics=METRICS,
    table=table,
    explain=explain,
    carry_over=unchanged,
)
