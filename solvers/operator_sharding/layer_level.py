"""Finds the best number of pipeline stages of a GNN by trying every allowed number."""

from planner.models.operator_sharding.certificate import StageCertificate
from planner.models.operator_sharding.instance import OperatorSharding
from planner.models.operator_sharding.plan import StagePlan
from planner.models.operator_sharding.stages import offers
from planner.solvers.contract import Answer, Run


def solve(instance: OperatorSharding, run: Run) -> Answer:
    """Return the fastest pipeline. Ties go to fewer stages."""
    assert instance.model.gnn is not None
    seconds, stages = min((epoch.seconds, stages) for stages, epoch in offers(instance).items())

    per_stage, remainder = divmod(instance.model.gnn.layers, stages)
    layers = (per_stage + 1,) * remainder + (per_stage,) * (stages - remainder)
    plan = StagePlan(layers=layers)
    return Answer(plan=plan, objective=seconds, certificate=StageCertificate(value=seconds))
