"""Model placement: which models stay loaded on which node, and which node serves each request.

Read `instance.py` and `plan.py` first. `evaluate.py` computes a plan's cold-start latency, which
`replay.py` also simulates. `certificate.py` has the lower bounds.
"""

from planner.models.base.problem_model import ProblemModel
from planner.models.model_placement.certificate import CERTIFICATES, check_certificate, explain
from planner.models.model_placement.evaluate import METRICS, evaluate
from planner.models.model_placement.instance import ModelPlacement as Instance
from planner.models.model_placement.plan import PLANS, table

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
