"""A case of a study whose worker is lost, without a process or a deadline."""

import planner as pl
from planner.api.running import Finished
from planner.solvers.contract import Budget, Run
from planner.studies.definition.cases import Base
from planner.studies.running.batch import Batch, Task
from planner.studies.running.work import work
from planner.studies.storage.rows import unpack


def rescued(data):
    """Return the result of a case whose worker is lost after reporting its last plan."""
    seen = []
    pl.solve(data, progress=lambda _, answer: seen.append(answer))
    last = [answer for answer in seen if answer is not None][-1]
    task = Task(id="lost", changes=(), method="auto", seed=0, rescued=Finished(last, 0.0, None))
    base = Base(data, None, None)
    (row,) = work(Batch(data["problem"], (base,), Budget(), {}, (task,)), Run())
    assert row.outcome == "answered", row.message
    return unpack(row.document, base.read)
