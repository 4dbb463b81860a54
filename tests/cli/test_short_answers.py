"""An answer fits on one screen, and `explain` has what it leaves out."""

import math
import re
import shlex
from pathlib import Path

import pytest
from click.testing import CliRunner

import planner as pl
from planner.cli.main import main
from planner.models.base.readable import Aside
from planner.results import gain
from planner.results.outline import without_asides

README = Path(__file__).parents[2] / "README.md"
TOKENS = 512 * 4096
"""Of one step of the templates of training and sharding."""


def shown(*words: str) -> str:
    """Return stdout and stderr of a command in 80 columns."""
    done = CliRunner().invoke(main, words, env={"COLUMNS": "80"}, catch_exceptions=False)
    assert done.exit_code == 0, done.output
    return done.output


def rows(text: str) -> int:
    """Return the rows on a terminal of 80 columns, which also wraps the commands."""
    return sum(max(1, math.ceil(len(line) / 80)) for line in text.splitlines())


def exhaustive(*values: object) -> object:
    return pytest.param(*values, marks=pytest.mark.exhaustive)


@pytest.mark.parametrize(
    ("problem", "figure", "left_out"),
    [
        ("flow_splitting", "311 GB/s", "per leaf"),
        ("gossip_rates", "3.45 s", "lists 14"),
        exhaustive("hierarchical_sharding", "104,000", "A parameter takes 2 bytes"),
        exhaustive("heterogeneous_training", "141,000", "Bytes per parameter"),
        exhaustive("expert_placement", "892 us", "most replicas"),
        exhaustive("entanglement_scheduling", "33", "smallest surplus in rate"),
    ],
)
def test_the_answer_to_a_template_fits_on_one_screen(problem, figure, left_out, monkeypatch):
    shown("new", problem, "-o", f"{problem}.yaml")
    answer, file = shown("solve", f"{problem}.yaml"), f"{problem}.result.json"
    assert rows(answer) <= 32, answer
    monkeypatch.setattr(gain, "run_baseline", None)  # A stored result runs no baseline.
    result = pl.Result.load(file)
    assert len(result.headline.split()) <= 30
    assert re.search(f"\nthis plan +{figure} ", answer)
    assert "(default)" not in answer
    assert f"next: planner explain {file}" in answer
    assert left_out not in " ".join(answer.split())
    explained = shown("explain", file)
    assert left_out in " ".join(explained.split())

    # Apart from the first sentence and the next commands, `explain` repeats no line.
    lines = set(answer.partition("\n\n")[2].splitlines()) & set(explained.splitlines())
    assert not [line for line in lines if line and not line.startswith("next: ")]
    found = result.performance
    assert found.gain >= 1
    assert len(found.plan) <= 30
    if found.figure.unit == "tokens/s":
        gpus = 32 if problem == "heterogeneous_training" else 128
        assert found.figure.value == pytest.approx(TOKENS / result.value)
        assert found.others[0].value == pytest.approx(TOKENS / result.value / gpus)
        assert found.baseline.value == pytest.approx(TOKENS / found.baseline.objective)
    if problem == "entanglement_scheduling":
        assert found.figure.value == pytest.approx(4 + 4 + 3 + 4 + 3 + 3 + 12)
        assert (found.others[0].name, found.others[0].value) == ("admitted", 7)


@pytest.mark.exhaustive
def test_the_training_answer_of_the_readme_fits_on_one_screen():
    command = re.search(r"planner (train .*)", README.read_text(encoding="utf-8"))[1]
    answer = shown(*shlex.split(command))
    assert rows(answer) <= 36, answer
    details = shown("explain", re.search(r"saved (\S+)", answer)[1])
    assert all(words in details for words in ("TFLOP/s", "at the peak", "On: ", "one GPU type"))


def test_the_label_of_a_hidden_row_moves_to_the_next_row_of_its_group():
    found = [("a", Aside("1")), ("", "2"), ("", "3"), ("b", Aside("4")), ("c", "5")]
    assert without_asides(found) == [("a", "2"), ("", "3"), ("c", "5")]
