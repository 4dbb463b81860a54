"""An LP or MPS file says that it holds standing reservations, and not a timetable."""

import pytest

import planner as pl


@pytest.mark.exhaustive
@pytest.mark.parametrize(("mode", "warns"), [("auto", True), ("reservations", False)])
def test_the_file_of_a_timetable_warns_and_names_the_timetables_model(
    mode, warns, tmp_path, caplog
):
    instance = pl.load(pl.new("entanglement_scheduling"), overrides={"mode": mode})
    result = pl.solve(instance)
    for name in ("lp", "mps"):
        caplog.clear()
        (path,) = pl.export(result, name, tmp_path / f"model.{name}")
        assert ("not the timetable" in path.read_text()) == warns
        assert ('pl.formulate(instance, "cp")' in caplog.text) == warns
    if warns:
        assert pl.formulate(instance, "cp").solve().value == result.value


def test_the_refusal_under_mode_timetable_names_the_timetables_model(tmp_path):
    instance = pl.load(pl.new("entanglement_scheduling"), overrides={"mode": "timetable"})
    with pytest.raises(pl.CapabilityError, match=r'pl.formulate\(instance, "cp"\)'):
        pl.export(instance, "lp", tmp_path / "model.lp")
