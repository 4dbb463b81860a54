"""A study of lost GPUs does not conclude from max/mean load that the losses are harmless."""

import pytest

import planner as pl
from planner.studies.presentation.answer import Answer
from planner.studies.presentation.gpu_losses import MEAN_RISES
from planner.studies.presentation.headline import headline
from planner.studies.presentation.pictures import pictures

pytestmark = pytest.mark.usefixtures("preloaded_workers")

# Three GPUs take 40 of the 120 tokens each, and two take 60.
LOADS = [20, 20, 20, 20, 20, 20]
EXPERTS = {
    "problem": "expert_placement",
    "topology": {"gpus": 3},
    "workload": {"loads": [LOADS]},
    "limits": {"slots_per_gpu": 3},
}
LOSSES = {"failure": {"scenario": "gpu_losses"}}
HELPS = "Removing a part can help"


def studied(axes=LOSSES, **fields):
    return pl.study({"study": 1, "instance": EXPERTS | fields, "axes": axes}).run()


def test_the_headline_gives_the_rise_of_the_peak():
    run = studied()
    assert "takes the peak GPU load from 40 tokens to 60 tokens" in run.headline
    assert MEAN_RISES in run.notes


@pytest.mark.exhaustive
def test_programs_and_a_named_metric_still_get_the_ratio():
    run = studied()
    by_figure = Answer(run.table, "figure")
    assert "max/mean load" in headline(by_figure)
    assert run.answer.sheet().records() == by_figure.sheet().records()
    assert set(run.to_frame()["figure_name"]) == {"max_to_mean"}


@pytest.mark.exhaustive
def test_the_plot_shows_the_metric_of_the_headline():
    captions = [f"{picture.title} {picture.caption}" for picture in pictures(studied().answer)]
    assert captions
    assert all("peak gpu load" in caption.lower() for caption in captions)


@pytest.mark.exhaustive
def test_an_axis_of_layers_keeps_the_ratio():
    run = studied({"workload.loads": [[LOADS], [LOADS, LOADS]], **LOSSES})
    assert "max/mean load" in run.headline.lower()
    assert MEAN_RISES in run.notes


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("fields", "metric"),
    [
        ({"migration": {"placement": [[0, 1, 2, 2, 3, 4, 4, 5, 0]], "price": 5}}, "moves"),
        ({"workload": {"loads": [[LOADS]] * 10}}, "evaluation_objective"),
    ],
)
def test_priced_moves_and_held_out_steps_keep_the_ratio(fields, metric):
    run = studied(**fields)
    assert metric in run.metrics
    assert "max/mean load" in run.headline
    assert MEAN_RISES in run.notes


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "axes", [{"failure": {"scenario": "expert_losses", "hottest": 2}}, {"topology.gpus": [2, 3]}]
)
def test_a_study_in_which_no_gpu_fails_gets_no_note(axes):
    assert MEAN_RISES not in studied(axes).notes


@pytest.mark.exhaustive
def test_a_better_ratio_does_not_make_a_loss_helpful():
    # These experts balance on two GPUs but not on three, yet the peak rises from 50 to 60.
    run = studied(workload={"loads": [[50, 50, 10, 10]]}, limits={"slots_per_gpu": 2})
    ratios = run.series("figure").values
    assert ratios[1] < 0.9 * ratios[0]
    assert HELPS not in " ".join(str(run).split())


@pytest.mark.exhaustive
def test_losing_a_slow_gpu_is_still_said_to_help():
    run = studied(topology={"gpus": 3, "speeds": [1, 1, 0.1]})
    assert min(run.series().values) < run.series().values[0]
    assert HELPS in " ".join(str(run).split())
