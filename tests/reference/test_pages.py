"""The pages of reference say what the code says."""

from pathlib import Path

from planner.reference.pages import pages


def test_pages_are_up_to_date() -> None:
    """`python -m planner.reference` has been run since the code changed."""
    stale = [
        path.name
        for path, text in pages(Path(__file__).parents[2])
        if path.read_text(encoding="utf-8") != text
    ]
    assert not stale, "run `python -m planner.reference`"


def test_deprecated_fields_and_formats_are_left_out() -> None:
    made = {path.name: text for path, text in pages(Path(__file__).parents[2])}
    page = made["expert_placement.md"]
    assert "| `held_back` |" in page
    assert "| `risk` |" not in page
    assert "### vllm-ascend\n" in page
    assert "### vllm\n" not in page
    assert "#vllm)" not in made["formats.md"]
