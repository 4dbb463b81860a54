"""A measured run already includes what a corrected formula adds, so it must not count twice."""

import pytest
from earlier_release import of_release

import planner as pl
from planner.api.sources import asked_in
from planner.api.training.trials import identity, stored_trials
from planner.loading.validation.validate import validate
from planner.models.costs import loss
from planner.models.heterogeneous_training.costs.part_costs import PartCostModel
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.results.records import InstanceRecord
from planner.results.result import Result

NIC = {"fabric": "eth", "protocol": "tcp", "bandwidth": "1 GB/s", "efficiency": 1}
POOL = {"name": "a", "gpu": "H100", "nodes": 2, "gpus_per_node": 2, "nics": [NIC]}
MODEL = {"layers": 8, "hidden": 2048, "heads": 16, "vocabulary": 32_000, "sequence": 4096}
JOB = {
    "problem": "heterogeneous_training",
    "clusters": [POOL],
    "model": MODEL,
    "training": {"global_batch": 48},
    "search": {"tensor": 1, "context": 1, "micro_batch": 1, "sharding": "optimizer"},
}
STAGE = {"hosts": [{"cluster": "a"}], "layers": 4}
PLAN = PipelinePlan(data=2, sharding="optimizer", stages=[STAGE, STAGE])
RUN = {"plan": PLAN.model_dump(mode="json"), "step_time": "3 s"}


@pytest.fixture
def correct(monkeypatch):
    """Return a function that multiplies every simulated step time from then on."""

    def by(factor):
        simulate = Iteration.simulate
        monkeypatch.setattr(Iteration, "simulate", lambda self: factor * simulate(self))

    return by


def saved(job=JOB, run=RUN, overrides=(), *, has_reference=True, **record):
    """Return the data of a job with a run, as a file or a result holds it."""
    data = pl.load(job | {"measurements": [run]}, overrides=overrides).expanded_data()
    data["measurements"][0]["measured_on"] |= record
    if not has_reference:
        del data["measurements"][0]["measured_on"]["reference"]
    return data


def record_of(data, overrides=()):
    return pl.load(data, overrides=overrides).measurements[0].measured_on


def seconds(data, overrides=()):
    return pl.evaluate(data, PLAN, overrides=overrides).value


@pytest.mark.parametrize(("has_reference", "factor"), [(True, 5), (False, 1.3), (False, 0.8)])
def test_a_measured_plan_keeps_its_time(correct, has_reference, factor):
    data = saved(has_reference=has_reference)
    correct(factor)
    result = pl.evaluate(data, PLAN)
    assert (result.value, result.metrics["time_source"]) == (3, "measured")
    assert result.metrics["time_ratio"] == pytest.approx(3 / seconds(JOB))

    stored = validate(data, edition="none")
    assert Iteration(stored.view, PLAN).time == 3
    assert pl.load(stored.data()).measurements == stored.measurements


def test_a_price_and_host_names_do_not_hide_a_correction(correct):
    data = saved()
    data["clusters"][0] |= {"price": 2, "hosts": ["x", "y"]}
    correct(5)
    assert seconds(data) == 3


def test_a_run_of_another_job_does_not_count_a_correction_twice(correct):
    data = saved(overrides={"model.sequence": 5120})
    before = seconds(data)
    correct(2)
    assert seconds(data) == pytest.approx(before)


@pytest.mark.parametrize(
    ("has_reference", "section", "change"),
    [
        (True, "model", {"sequence": 4224}),
        (True, "training", {"global_batch": 50}),
        (True, "search", {"extra_warmup": 1}),
        (False, "model", {"sequence": 8192}),
        (False, "model", {"sequence": 5120}),
        (False, "training", {"global_batch": 192}),
        (False, "training", {"global_batch": 60}),
        (False, "training", {"global_batch": 40}),
        (False, "training", {"precision": "fp8"}),
    ],
)
def test_a_run_keeps_its_ratio_in_an_edited_file(has_reference, section, change):
    data = saved(has_reference=has_reference)
    data[section] |= change
    assert record_of(data).predicted_time == pytest.approx(seconds(JOB))
    assert pl.evaluate(data, PLAN).metrics["time_source"] == "scaled"


def test_the_same_tokens_in_longer_sequences_are_no_correction():
    data = saved(has_reference=False)
    data["model"]["sequence"] = 6144
    data["training"]["global_batch"] = 32
    assert record_of(data).predicted_time == pytest.approx(seconds(JOB))


def test_another_workload_of_an_interleaved_plan_is_no_correction():
    plan = PLAN.model_copy(update={"interleave": 2})
    data = saved(run=RUN | {"plan": plan.model_dump(mode="json")}, has_reference=False)
    data["model"]["sequence"] = 3072
    data["training"]["global_batch"] = 60
    assert record_of(data).predicted_time == pytest.approx(pl.evaluate(JOB, plan).value)


def earlier_result(overrides):
    """Return the evaluation of the measured plan, as a release without `reference` stored it."""
    result = pl.evaluate(JOB | {"measurements": [RUN]}, PLAN, overrides=overrides)
    record = result.instance.model_dump(mode="json")
    for form in ("data", "written"):
        del record[form]["measurements"][0]["measured_on"]["reference"]

    old = of_release(result, instance=InstanceRecord.model_validate(record))
    old._instance = None
    return old


def test_an_override_after_the_runs_is_no_correction_when_a_result_is_asked_again():
    old = earlier_result({"clusters[0].speed": 0.8})
    assert old.value > 3
    assert seconds(asked_in(old)) == pytest.approx(old.value)
    assert seconds(old.instance) == pytest.approx(old.value)


def test_overrides_that_correct_the_description_leave_the_runs_their_times(correct):
    old = earlier_result({"clusters[0].speed": 1})
    old = old.model_copy(update={"provenance": old.provenance.model_copy(update={"corrects": "x"})})
    correct(1.2)
    assert seconds(asked_in(old)) == 3


def test_a_record_without_a_reference_does_not_vouch_for_half_the_memory():
    data = saved(has_reference=False)
    share = record_of(data).predicted_memory
    data["clusters"][0]["gpu"]["memory"] = "40 GiB"
    assert record_of(data).predicted_memory == share


def test_a_record_may_lack_the_exchange_of_a_tied_embedding(monkeypatch):
    job = JOB | {"model": MODEL | {"tied": True, "vocabulary": 512_000}}
    run = RUN | {"step_time": "20 s"}
    with monkeypatch.context() as patched:
        patched.setattr(PartCostModel, "exchanged_bytes", 0)
        data = saved(job, run, has_reference=False)
        without_exchange = seconds(job)
    assert seconds(job) > 1.5 * without_exchange
    assert seconds(data) == 20


@pytest.mark.parametrize(
    "change", [{"clusters[0].nodes": 1}, {"clusters[0].nics[0].bandwidth": "50 GB/s"}]
)
def test_a_run_is_predicted_again_before_overrides_apply(correct, change):
    data = saved()
    correct(2)
    assert record_of(data, change).predicted_time == pytest.approx(seconds(JOB))


def test_the_time_at_fitted_speeds_is_predicted_again(correct):
    data = saved(speeds={"a": 0.5}, fitted_time="1 s")
    correct(2)
    slow = JOB | {"clusters": [POOL | {"speed": 0.5}]}
    assert record_of(data).fitted_time == pytest.approx(seconds(slow))


def test_the_fitted_time_of_another_job_is_scaled(correct):
    data = saved(overrides={"model.sequence": 5120}, speeds={"a": 0.5}, fitted_time="1 s")
    correct(2)
    assert record_of(data).fitted_time == pytest.approx(2)


def test_a_correction_decides_again_whether_a_run_was_link_bound(correct):
    data = saved(link_bound=True)
    correct(2)
    assert not record_of(data).link_bound


def test_a_slower_trunk_is_no_correction():
    pools = [POOL | {"name": name, "nodes": 1} for name in "ab"]
    job = JOB | {"clusters": pools, "links": [{"a": "a", "b": "b", "trunk": "1 GB/s"}]}
    stages = [STAGE, STAGE | {"hosts": [{"cluster": "b"}]}]
    data = saved(job, RUN | {"plan": RUN["plan"] | {"stages": stages}})
    predicted = record_of(data).predicted_time
    data["links"][0]["trunk"] = "0.9 GB/s"
    assert record_of(data).predicted_time == predicted


def test_an_override_can_repair_a_file_with_stored_runs():
    broken = saved()
    broken["training"]["global_batch"] = 0
    assert seconds(broken, {"training.global_batch": 48}) == 3


def test_a_plan_that_ran_still_fits_after_a_correction_of_its_memory(monkeypatch):
    peak = pl.evaluate(JOB, PLAN).metrics["peak_memory"]
    gpu = {"base": "H100", "memory": f"{peak / 0.9:.0f} B"}
    job = JOB | {"clusters": [POOL | {"gpu": gpu}], "limits": {"reserved": False}}
    data = saved(job)
    monkeypatch.setattr(loss, "NATIVE_LOGIT_BYTES", 30)
    assert pl.evaluate(job, PLAN).violations
    assert not pl.evaluate(data, PLAN).violations


def test_the_digest_of_a_setup_is_stable():
    """Under another digest, stored runs would pass for those of a changed instance."""
    calibrated = JOB | {"clusters": [POOL | {"calibration": "h100"}]}
    assert record_of(saved(calibrated)).reference.setup == "9fe869f366a5"


@pytest.mark.exhaustive
def test_a_folder_of_trials_survives_a_correction_and_retired_fields(correct, tmp_path):
    pl.trials(pl.solve(JOB), tmp_path)
    for path in tmp_path.glob("*.json"):
        trial = Result.load(path)
        data = dict(trial.instance.data)
        data["training"] = data["training"] | {"embedding_exchange": True}
        record = trial.instance.model_copy(update={"data": data})
        trial.model_copy(update={"instance": record}).sealed().save(path)
    digests = [identity(trial, trial.plan) for trial in stored_trials(tmp_path).values()]

    scripts = list(pl.trials(pl.solve(JOB), tmp_path))
    assert [script.stem for script in scripts] == ["trial-1", "trial-2", "trial-3"]
    for script, digest in zip(scripts, digests, strict=True):
        trial = Result.load(script.with_suffix(".json"))
        assert identity(trial, trial.plan) == digest
        assert digest in script.read_text()

    pl.measured(tmp_path, "1=3 s").save(tmp_path / "measured.result.json")
    correct(2)
    result = pl.measured(tmp_path, "2=4 s", method="uniform")
    first = stored_trials(tmp_path)[1].plan
    assert pl.evaluate(result.instance.data, first).value == 3
