"""A gain is a percentage below 2x, and a factor from there on."""

import pytest

from planner.models.base.gains import gain_text, signed_gain


@pytest.mark.parametrize(
    ("ratio", "in_sentence", "in_table"),
    [
        (1.0004, "under 0.1 %", "0 %"),
        (1.012, "1.2 %", "+1.2 %"),
        (1.35, "35 %", "+35 %"),
        (1.994, "99 %", "+99 %"),
        (1.997, "2.0x", "2.0x"),
        (9.97, "10x", "10x"),
        (99.7, "100x", "100x"),
        (1234.0, "1,234x", "1,234x"),
        (0.7, "30 %", "-30 %"),
        (0.501, "2.0x", "-50 %"),
        (0.4, "2.5x", "-60 %"),
    ],
)
def test_a_gain_is_written_by_its_size(ratio, in_sentence, in_table):
    assert gain_text(ratio) == in_sentence
    assert signed_gain(ratio) == in_table
