"""The arguments of `train` as the data of an instance."""

import planner as pl
from planner.api.training.question import job_fields, question


def test_measurements_from_an_override_and_from_an_instance_are_concatenated():
    def asked(overrides):
        return question("llama-2-7b", "H100:8", None, job_fields(batch=8, sequence=512), overrides)

    plan = pl.solve(asked({}).instance()).plan.model_dump(mode="json")
    first = asked({"measurements": [{"plan": plan, "step_time": "0.4 s"}]})
    second = asked({"measurements": [{"plan": plan, "step_time": "0.5 s"}]})
    both = first.with_measurements(second.instance()).instance()
    assert [run.step_time for run in both.measurements] == [0.4, 0.5]
