"""The kind of a stored note, whose label every release has written alike."""

import pytest

from planner.results.notes import NoteKind


@pytest.mark.parametrize(
    ("note", "kind"),
    [
        ("auto picked `sgs`: it is quick", NoteKind.METHOD_CHOICE),
        ("auto also tried `direct`, and found no plan.", NoteKind.LOSING_VARIANT),
        ("Assumed: 400 Gbit/s per GPU.", NoteKind.ASSUMPTION),
        ("Fits with LoRA: tokens/s 900, GiB/GPU 40.0; TP 1.", NoteKind.FITTING_CHANGE),
        ("No launch file is written for an imported model.", NoteKind.LAUNCH_REFUSAL),
        ("Faster with FP8: tokens/s 900; No launch file: FP8.", None),
    ],
)
def test_a_stored_note_has_the_kind_of_its_label(note, kind):
    assert NoteKind.of(note) is kind
