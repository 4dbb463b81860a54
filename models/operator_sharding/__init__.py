"""Operator sharding: how every tensor of a computation graph lies on a device mesh."""

from planner.models.operator_sharding.certificate import CERTIFICATES
from planner.models.operator_sharding.check import check_certificate
from planner.models.operator_sharding.evaluate import METRICS, evaluate
from planner.models.operator_sharding.instance import OperatorSharding as Instance
from planner.models.operator_sharding.plan import PLANS
from planner.models.operator_sharding.table import table

__all__ = [
    "CERTIFICATES",
    "METRICS",
    "PLANS",
    "Instance",
    "check_certificate",
    "evaluate",
    "table",
]
