"""Measured runs in the evaluator, the search and the certificates, and after changes."""

import json
import random
import re
import shlex

import numpy as np
import pytest
from click.testing import CliRunner
from reference_optima.heterogeneous_training import _pipeline_plans, optimum
from repeats import ALL, repeated

import planner as pl
from benchmarks.subjects.training import training_trials
from planner.api.training.advice.runners_up import ranking_fields
from planner.api.training.purchase import purchase
from planner.api.training.summary.outline import outline
from planner.api.training.summary.records import TrainingSummary
from planner.api.training.trials import _in_one_pool
from planner.cli.main import main
from planner.models.heterogeneous_training import evaluate
from planner.models.heterogeneous_training.array_form import LayerPartitions
from planner.models.heterogeneous_training.costs.measured.trials import system_of
from planner.models.heterogeneous_training.input.machines import Calibration
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.proofs.certificate import (
    ExhaustionCertificate,
    PeriodCertificate,
)
from planner.models.heterogeneous_training.proofs.check import check_certificate
from planner.solvers.contract import Run
from planner.solvers.heterogeneous_training.search.layouts.method import quick_search

NICS = [{"fabric": "ib", "profile": "NDR", "count": 2}]
POOL = {"name": "a", "gpu": "H100", "nodes": 2, "gpus_per_node": 2, "nics": NICS}
JOB = {
    "problem": "heterogeneous_training",
    "name": "small",
    "clusters": [POOL],
    "model": {"layers": 6, "hidden": 4096, "heads": 32, "sequence": 4096, "vocabulary": 32000},
    "training": {"global_batch": 16},
    "search": {
        "tensor": [1, 2],
        "pipeline": [1, 2],
        "micro_batch": [1, 2],
        "context": 1,
        "recompute": "none",
        "sharding": ["optimizer", "parameters"],
    },
}
TABLE = """\
model,gpu,gpus,nic_gbps,framework,sequence,global_batch,micro_batch,tp,sharding,recompute,\
gradient_bytes,overlap_gradients,native_loss,iteration_time_s
llama-3-8b,H200,8,400,megatron,8192,128,1,1,optimizer,none,4,1,1,30
llama-3-8b,H200,8,400,megatron,8192,128,1,2,optimizer,none,4,1,1,13.0
llama-3-8b,H200,8,400,megatron,8192,128,1,4,optimizer,none,4,1,0,15.3
"""


def plan(tensor=1, layers=(6,), cluster="a", **fields):
    stages = [{"hosts": [{"cluster": cluster}], "layers": n, "tensor": tensor} for n in layers]
    usual = {"data": 4 // tensor // len(layers), "sharding": "optimizer", "stages": stages}
    return PipelinePlan.model_validate(usual | fields)


DP, TP, PP, BOTH = plan(), plan(2), plan(1, (3, 3)), plan(2, (3, 3))


def seconds(data, layout, changes=()):
    return evaluate(pl.load(data, overrides=changes), layout).objective.value


def measured(*runs, job=JOB):
    """Return a job with runs, each a plan and its ratio, or `None` for out of memory."""
    entries = [
        {"plan": layout.model_dump(mode="json"), "out_of_memory": ratio is None}
        | ({"step_time": f"{ratio * seconds(job, layout)} s"} if ratio else {})
        for layout, ratio in runs
    ]
    return job | {"measurements": entries}


def ratio_of(data, layout, changes=()):
    return seconds(data, layout, changes) / seconds(JOB, layout, changes)


def broken(data, layout, changes=()):
    return {x.constraint for x in evaluate(pl.load(data, overrides=changes), layout).violations}


def with_share(layout, share):
    """Return the job on GPUs of which a plan fills a share."""
    size = evaluate(pl.load(JOB), layout).metrics["peak_memory"] / share
    gpu = {"base": "H100", "memory": f"{size:.0f} B"}
    return JOB | {"clusters": [POOL | {"gpu": gpu}], "limits": {"reserved": False}}


@pytest.mark.exhaustive
def test_a_measured_ratio_scales_plans_of_its_kind_and_the_median_scales_the_rest():
    data = measured((DP, 1.1), (TP, 1.2), (PP, 3))
    assert ratio_of(data, PP) == pytest.approx(3)
    assert ratio_of(data, plan(1, (4, 2))) == pytest.approx(3)
    assert ratio_of(data, BOTH) == pytest.approx(1.2)
    before, after = (evaluate(pl.load(each), PP).metrics for each in (JOB, data))
    assert after["time_source"] == "measured"
    for name in ("compute_time", "sync_time", "update_time", "bubble_time", "tail_time"):
        assert after[name] == pytest.approx(3 * before[name])
    assert after["mfu"] == pytest.approx(before["mfu"] / 3)


@pytest.mark.parametrize(("second", "margin"), [(1, 0.03), (1.08, 0.08), (2, 0.12)])
def test_an_untried_plan_must_beat_a_measured_one_by_the_spread_of_model_errors(second, margin):
    preferred = pl.load(measured((DP, 1), (TP, second))).view.corrections.preferred
    assert preferred((1, PP), [(0.999 + margin, DP)])[1] == DP
    assert preferred((1, PP), [(1.001 + margin, DP)])[1] == PP


@pytest.mark.exhaustive
def test_the_preference_for_measured_plans_does_not_alter_predicted_times():
    data = measured((DP, 1), (TP, 2), (PP, 1), (plan(1, (5, 1), micro_batch=2), None))
    data["search"] = JOB["search"] | {"sharding": "optimizer"}
    kept, fastest = pl.solve(data), pl.solve(data, overrides={"search.untried_margin": 0})
    assert (kept.metrics["time_source"], fastest.metrics["time_source"]) == ("measured", "scaled")
    assert fastest.value == pytest.approx(seconds(JOB, fastest.plan))
    assert kept.bound <= fastest.value
    assert pl.verify(kept).ok
    instance = pl.load(data)
    assert quick_search(instance, Run(), 1e6).solution == kept.plan
    assert quick_search(instance, Run(), 1e6, cutoff=kept.value).solution is None
    fields = ranking_fields(instance, kept, Run())
    ranking = outline(TrainingSummary(result=kept, instance_text="", assumptions=(), **fields))
    rows = ranking.answer[1].rows
    assert [x[0] for x in rows if "(measured)" in x[-1]] == ["recommended", *["runner-up"] * 2]
    assert "(out of memory)" in rows[-1][-1]


def mixed(gpu):
    pools = [POOL | {"nodes": 1}, POOL | {"name": "b", "gpu": gpu, "nodes": 1}]
    job = JOB | {"clusters": pools}
    return job, pl.solve(job)


@pytest.mark.exhaustive
@pytest.mark.parametrize("gpu", ["A100-80G", "H100"])
def test_a_run_across_pools_does_not_scale_a_plan_within_one(gpu):
    job, first = mixed(gpu)
    instance = pl.load(measured((first.plan, 2.5), job=job))
    result = pl.solve(instance)
    alone = pl.solve(instance, overrides={"clusters": job["clusters"][:1]})
    assert result.value == alone.value == seconds(job, result.plan)
    assert "across pools" in str(alone.warnings)
    too_high = ExhaustionCertificate(value=1.001 * result.value)
    assert check_certificate(instance, too_high).violations
    both = measured((first.plan, 2.5), (plan(data=2), 1.5), job=job)
    other = plan(data=2, cluster="b")
    assert seconds(both, other) / seconds(job, other) == pytest.approx(1.5 if gpu == "H100" else 1)


@repeated(("high", "pools"), [(1.77, [1]), (1.02, [])], quick=1, in_ci=ALL)
def test_a_single_pool_gets_a_second_trial_only_if_it_is_within_the_error_range(high, pools):
    job, result = mixed("H200")
    result = result.model_copy(update={"metrics": {**result.metrics, "time_ratio_high": high}})
    assert len(result.plan.clusters) == 2
    (alone,) = _in_one_pool(result, pl.load(job))
    assert len(alone.clusters) == 1

    tried = pl.load(measured((alone, 1), job=job))
    assert [len(x.clusters) for x in _in_one_pool(result, tried)] == pools


def test_repeats_and_balanced_routing_widen_the_range():
    metrics = pl.evaluate(measured((DP, 1), (DP, 1.2), (DP, 1.5)), DP).metrics
    assert metrics["time_ratio_low"] <= 1 / 1.2
    assert metrics["time_ratio_high"] == pytest.approx(1.5 / 1.2)
    experts = {"experts": 4, "experts_per_token": 2, "expert_feed_forward": 1024}
    data = measured((DP, 1), job=JOB | {"model": JOB["model"] | experts})
    assert pl.evaluate(data, DP).metrics["time_ratio_high"] == 1.25
    data["measurements"][0]["real_routing"] = True
    assert pl.evaluate(data, DP).metrics["time_ratio_high"] < 1.03


@pytest.mark.parametrize(("ratio", "is_outlier"), [(0.65, True), (2, False), (10, True)])
def test_a_measurement_far_from_its_prediction_gets_an_outlier_warning(ratio, is_outlier):
    codes = [x.code for x in pl.evaluate(measured((TP, ratio)), DP).warnings]
    assert ("measurement-outlier" in codes) == is_outlier


def test_a_new_calibration_constant_does_not_change_the_stored_system_fingerprint():
    class Later(Calibration):
        new_efficiency: float = 1.0

    view = pl.load(JOB).view
    for constants in (Calibration, Later):
        view.constants[0] = constants(matrix_efficiency=0.7, kernel_time="5 us")
        assert system_of(view, 0) == "megatron-d2ab8642-6ecf7293"


def test_an_untried_plan_takes_the_worst_ratio_of_its_kind():
    data = measured((PP, 1.2), (plan(1, (2, 4)), 2))
    assert ratio_of(data, plan(1, (4, 2))) == pytest.approx(2)


@pytest.mark.exhaustive
def test_of_repeated_runs_the_median_time_and_the_last_outcome_count():
    data = measured((DP, None), (DP, 1), (DP, 5), (DP, 2))
    assert ratio_of(data, DP) == pytest.approx(2)
    assert ratio_of(data, plan(micro_batch=2)) == pytest.approx(2)
    assert not broken(data, DP)
    assert broken(measured((DP, 1), (DP, None)), DP) == {"measurements"}


def test_the_fsdp_time_penalty_does_not_apply_to_a_measured_plan():
    fsdp = plan(sharding="parameters")
    data = JOB | {"measurements": [{"plan": fsdp.model_dump(), "step_time": "2 s"}]}
    assert seconds(data, fsdp) == seconds(data, fsdp, {"training.megatron_fsdp_margin": 0.3}) == 2
    assert seconds(data, fsdp, {"clusters[0].speed": 1.0001}) == pytest.approx(2, rel=1e-3)


@repeated(
    ("changes", "layout"),
    [
        ({"clusters[0].nodes": 4}, plan(data=8)),
        ({"clusters[0].nodes": 1}, plan(data=2)),
        ({"training.global_batch": 32}, DP),
        ({"training.precision": "fp8"}, DP),
        ({"model.sequence": 2048}, DP),
        ({"model.layers": 8}, plan(layers=(8,))),
    ],
    quick=1,
    in_ci=ALL,
)
def test_a_changed_instance_is_scaled_by_the_measured_to_predicted_time_ratio(changes, layout):
    data = measured((DP, 2))
    for source in (data, pl.load(data), pl.evaluate(data, DP).instance):
        assert ratio_of(source, layout, changes) == pytest.approx(2)
    assert evaluate(pl.load(data, overrides=changes), layout).metrics["time_source"] == "scaled"


def test_a_new_run_takes_precedence_over_one_before_a_change():
    for changes, layout in ({"model.sequence": 2048}, DP), ({"clusters[0].nodes": 4}, plan(data=8)):
        data = pl.load(measured((DP, 90)), overrides=changes).data()
        data["measurements"].append({"plan": layout.model_dump(), "step_time": "1 s"})
        assert seconds(data, layout) == 1
    assert seconds(data, plan(data=8, micro_batch=2)) < 2


def test_the_range_narrows_only_under_the_conditions_of_a_trial():
    def likely(data, layout, *changes):
        metrics = evaluate(pl.load(data, overrides=changes), layout).metrics
        return metrics["time_ratio_low"], metrics["time_ratio_high"]

    data = measured((DP, 2))
    assert likely(data, DP) == pytest.approx((0.98, 1.02), abs=0.005)
    assert likely(measured((DP, 1.4)), TP) == pytest.approx((0.906, 1.127), abs=0.005)
    # One ratio far outside the range may have a cause that spares another kind of layout.
    assert likely(data, TP) == pytest.approx((1 / 2, 1.127), abs=0.005)
    assert likely(data, plan(micro_batch=2)) == pytest.approx((0.906, 1.127), abs=0.005)
    assert likely(measured((DP, 2), (PP, 2)), TP) == pytest.approx((0.906, 1.127), abs=0.005)
    assert likely(measured((DP, 1), (TP, 1), (PP, 3)), BOTH)[1] > 1.5
    context = plan(data=2, context=2)
    assert likely(data, context) == likely(JOB, context)
    thin = "clusters[0].switches={ib: [{name: a, gpus: 2, uplinks: 100G}]}"
    for change in (thin, "training.precision=fp8", "clusters[0].nics[0].profile=TCP-25"):
        assert likely(data, DP, change) == likely(JOB, DP, change)


def test_names_of_pools_and_gpus_do_not_matter():
    changes = {"clusters[0].name": "b", "clusters[0].gpu": "H100-80G"}
    instance = pl.load(measured((DP, 2)), overrides=changes)
    assert evaluate(instance, plan(cluster="b")).metrics["time_source"] == "measured"


@pytest.mark.parametrize(
    "change", ["clusters[0].gpu=H200", "clusters[0].calibration=a100", "training.framework=other"]
)
def test_a_run_on_another_system_is_named_as_unused(change):
    result = pl.evaluate(pl.load(measured((DP, 2)), overrides=[change]), DP)
    assert result.value == seconds(JOB, DP, [change])
    (message,) = (x.message for x in result.warnings if x.field == "measurements[0]")
    assert f"the {change.split('.')[1].split('=')[0]} of the run" in message.lower()


@pytest.mark.slow
def test_a_study_rescales_a_measured_step_time_when_it_varies_the_batch(tmp_path):
    axes = {"training.global_batch": [16, 32]}
    study = {"study": 1, "name": "batch", "instance": measured((DP, 2)), "axes": axes}
    (tmp_path / "study.json").write_text(json.dumps(study))
    small, large = (x.result().value for x in pl.study(tmp_path / "study.json").run(1))
    assert 1.8 < large / small < 2


@pytest.mark.exhaustive
def test_a_failure_excludes_the_plans_that_need_as_much_memory():
    data = measured((PP, None))
    for twin in (PP, plan(1, (4, 2)), plan(1, (3, 3), micro_batch=2)):
        assert broken(data, twin) == {"measurements"}
    assert not broken(data, DP)
    assert not broken(data, PP, {"model.sequence": 1024})
    assert broken(data, PP, {"model.sequence": 4000})
    result = pl.solve(
        data, overrides={"search.tensor": 1, "search.pipeline": 2, "search.sharding": "optimizer"}
    )
    assert result.is_infeasible
    assert "ran out of it" in result.model_dump_json()


def test_a_failure_on_a_nearly_full_gpu_limits_every_kind_unless_a_fuller_plan_ran():
    job = with_share(TP, 0.88)
    for runs, share in ([], 0.88 * 0.95), ([(DP, 1)], 0.92):
        view = pl.load(measured((TP, None), *runs, job=job)).view
        assert view.memory[0] / view.clusters[0].gpu.memory == pytest.approx(share)


def test_a_plan_that_ran_counts_as_fitting_until_its_memory_need_or_limit_changes():
    data = measured((DP, 1), job=with_share(DP, 5))
    result = pl.solve(data)
    assert result.is_optimal
    assert result.plan == DP
    assert broken(data, DP, {"model.sequence": 8192})
    assert broken(data, DP, {"limits.memory_share": 0.8})


@pytest.mark.parametrize("certificate", [PeriodCertificate, ExhaustionCertificate])
def test_a_bound_above_an_untried_plan_is_refused(certificate):
    instance = pl.load(measured((plan(1, (5, 1)), 0.6), (DP, 1), (TP, 1)))
    assert check_certificate(instance, certificate(value=1.001 * seconds(instance, PP))).violations


@pytest.mark.exhaustive
def test_the_array_form_agrees_with_the_evaluator():
    instance = pl.load(measured((PP, 2), (plan(1, (2, 4)), 1.5), (plan(1, (5, 1)), None)))
    form, rows = LayerPartitions(instance, PP), np.array([[n, 6 - n] for n in range(1, 6)])
    values, feasible = form.score(rows)
    expected = [evaluate(instance, form.plan(row)) for row in rows]
    assert values == pytest.approx([each.objective.value for each in expected])
    assert feasible.tolist() == [not each.violations for each in expected]


@pytest.mark.exhaustive
@repeated("seed", [0, 3, 1, 2, 4, 5], quick=0, in_ci=1)
def test_the_search_and_its_proof_agree_with_brute_force(seed):
    rng = random.Random(seed)
    job = with_share(DP, rng.choice([0.4, 0.9, 1.3]))
    if seed % 2:
        other = POOL | {"name": "b", "gpu": "A100-40G", "nodes": 1}
        job["clusters"] = [job["clusters"][0] | {"nodes": 1}, other]
    extra = rng.choice([{}, {"interleave": [1, 2]}, {"per_stage": "tensor"}])
    job["search"] = JOB["search"] | extra | {"untried_margin": 0}
    plain = pl.load(job)
    times = {
        x: time for x in _pipeline_plans(plain.view) if (time := evaluate(plain, x).objective.value)
    }
    tried = rng.sample(sorted(times, key=times.get)[:25], 4)
    runs = [(x, rng.choice([None, 0.7, 0.9, 1, 1.3, 3])) for x in tried]
    instance = pl.load(measured(*runs, job=job))
    result, best = pl.solve(instance), optimum(instance)
    assert result.is_optimal
    assert result.value == pytest.approx(best)
    assert pl.verify(result).ok
    for method in ("uniform", "closed_form", "single_cluster"):
        assert (pl.solve(instance, method).bound or 0) <= best


@pytest.mark.parametrize(
    ("entry", "code"),
    [
        ({}, "one-of"),
        ({"step_time": "1 s", "out_of_memory": True}, "one-of"),
        ({"step_time": "50 ms"}, "out-of-range"),
        ({"step_time": "300 s"}, "out-of-range"),
        ({"step_time": "0 s"}, "out-of-range"),
        ({"step_time": "1 s", "plan": plan(data=8).model_dump()}, "measurement-mismatch"),
        ({"step_time": "1 s", "plan": plan(layers=(5,)).model_dump()}, "measurement-mismatch"),
        ({"step_time": "1 s", "plan": plan(cluster="b").model_dump()}, "measurement-mismatch"),
    ],
)
def test_an_impossible_entry_is_refused(entry, code):
    with pytest.raises(pl.InputError) as raised:
        pl.load(JOB | {"measurements": [{"plan": DP.model_dump()} | entry]})
    assert [finding.code for finding in raised.value.findings] == [code]


def test_sizing_grows_a_pool_beyond_its_named_hosts():
    site = pl.Cluster(pools=[POOL | {"hosts": "n[1-2]"}])
    asked = purchase("gpt2", "H100:4..16", cluster=site, batch=16, sequence=1024)
    assert [asked.question.on([x]).instance().clusters[0].nodes for x in asked.sizes] == [2, 4, 8]


@pytest.fixture
def calibrated(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "runs.csv").write_text(TABLE)
    assert (
        CliRunner()
        .invoke(main, ["import", "training-runs", "runs.csv", "-o", "mine.yaml"])
        .exit_code
        == 0
    )
    return {"cluster": "mine.yaml", "batch": 128, "sequence": 8192}


@pytest.mark.exhaustive
def test_a_calibrated_cluster_keeps_the_times_of_its_table(calibrated):
    summary = pl.train("llama-3-8b", **calibrated, overrides={"search.pipeline": [1, 2]})
    assert (summary.result.metrics["tensor"], summary.result.value) == (2, 13)
    assert re.search(r"\nthis plan +[\d,]+ +13(\.0)? s +measured", str(summary))
    few = {"search.pipeline": 1, "search.sharding": "optimizer"}
    others = pl.train("llama-3-8b", **calibrated, overrides=few)
    assert str(others).count("(measured)") >= 2
    for gpus in ("H100:8", "H200:12"):
        with pytest.raises(pl.InputError, match="pool"):
            pl.train("llama-3-8b", gpus, **calibrated)


@pytest.mark.slow
@pytest.mark.parametrize("source", ["cluster", "measurements"])
def test_sizing_takes_measurements_and_its_command_gives_the_same_time(calibrated, source):
    job = calibrated
    if source == "measurements":
        job = {"batch": 128, "sequence": 8192}
        runs = [{"plan": plan(2, (32,), "h200", data=4).model_dump(), "step_time": "13 s"}]
        pl.train("llama-3-8b", "H200:8", **job, overrides={"measurements": runs}).result.save(
            "m.json"
        )
        job["measurements"] = "m.json"
    sizing = pl.size("llama-3-8b", "H200:8..16", workers=1, **job)
    chosen = sizing.run[sizing.run.decision.chosen].result()
    assert (chosen.metrics["gpus"], chosen.metrics["time_source"]) == (16, "scaled")
    assert (
        CliRunner().invoke(main, [*shlex.split(sizing.command)[1:], "-o", "again.json"]).exit_code
        == 0
    )
    assert pl.Result.load("again.json").value == chosen.value


@pytest.mark.slow
def test_three_trials_find_nearly_the_best_layout_of_every_published_sweep():
    if not training_trials.MIXED.is_file():
        pytest.skip("public data mixed_runs is not in PLANNER_DATA")
    sweeps = filter(training_trials.is_sweep, training_trials.jobs())
    losses = [training_trials.replay(x, training_trials.trials_of(x)).loss for x in sweeps]
    assert len(losses) >= 18
    assert np.mean(losses) <= 0.02
    assert max(losses) <= 0.1
