"""Instance files as text: what is written is what the loader reads back."""

import numpy as np
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from planner.formats import InstanceData, instance_text, write_instance
from planner.loading import load_document

WORDS = [
    "no",
    "on",
    "1e9",
    "12:30",
    "0x1f",
    "0o17",
    "~",
    "null",
    "true",
    "1.0",
    ".5",
    "-",
    "a b",
    "#x",
    "a\x85b",
    "\u2028a",
    "\x1b[31m",
    "a\r b",
    " a\n\nb ",
]
scalars = (
    st.integers(-(2**53), 2**53)
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.booleans()
    | st.sampled_from(WORDS)
    | st.text(st.characters(exclude_categories=["C", "Z"]), max_size=12)
)
values = st.recursive(
    scalars,
    lambda inner: (
        st.lists(inner, max_size=4)
        | st.dictionaries(st.sampled_from(["a", "b", "rate", "size"]), inner, max_size=3)
    ),
    max_leaves=12,
)


@pytest.mark.exhaustive
@settings(max_examples=150, deadline=None)
@given(topology=values)
@example(topology={"nodes": ["\uf900", "Zu\u0308rich"], "note": "50 \u2126\nends"})
def test_loader_reads_back_what_was_written(tmp_path_factory, topology):
    """Every value survives the way through the file, whatever YAML 1.1 would make of it."""
    path = tmp_path_factory.mktemp("yaml") / "x.yaml"
    write_instance({"name": "n", "topology": topology}, path)
    assert load_document(path).data == {"name": "n", "topology": topology}


def test_keys_come_in_a_fixed_order():
    """The header, topology and workload come first, and unknown keys last."""
    text = instance_text({"extra": 1, "workload": {"a": 1}, "name": "n", "topology": {"b": 2}})
    assert text == "name: n\n\ntopology:\n  b: 2\n\nworkload:\n  a: 1\n\nextra: 1\n"


def test_short_rows_take_one_line():
    """Rows inside a list are written on one line, long lists of names are wrapped."""
    text = instance_text(
        {
            "topology": {
                "links": [{"a": "x", "b": "y"}, {"a": "y", "b": "z", "rate": "1 Gbit/s"}],
                "nodes": [f"node{number}" for number in range(30)],
            }
        }
    )
    assert "    - {a: x, b: y}\n    - {a: y, b: z, rate: 1 Gbit/s}\n" in text
    assert max(map(len, text.splitlines())) <= 100


def test_lines_do_not_break_within_a_value():
    """Rows and lists that are too long are wrapped between their entries."""
    row = {f"latency{number}": "13.7396161049 ms" for number in range(8)}
    nodes = ["New York City"] * 30
    text = instance_text({"topology": {"nodes": nodes, "links": [row]}})
    assert (text.count("13.7396161049 ms"), text.count("New York City")) == (8, 30)
    assert max(map(len, text.splitlines())) <= 90


def test_comments_are_written_above_their_key_and_load_as_no_data(tmp_path):
    data = InstanceData(
        {"name": "n", "workload": {"a": 1}}, header=["From a file."], comments={"workload": "Ours."}
    )
    path = tmp_path / "x.yaml"
    write_instance(data, path)
    assert path.read_text() == "# From a file.\n\nname: n\n\n# Ours.\nworkload:\n  a: 1\n"
    assert load_document(path).data == dict(data)


def test_line_breaks_in_a_comment_do_not_inject_data():
    data = InstanceData({"name": "n"}, header=["one\nname: other", "\x1b[31m"])
    assert instance_text(data) == "# one\n# name: other\n# \\x1b[31m\n\nname: n\n"


def test_arrays_under_equal_keys_are_all_kept(tmp_path):
    sections = {"a": {"size": np.array([1])}, "b": {"size": np.array([2])}}
    write_instance({**sections, "size_2": np.array([3])}, tmp_path / "x.yaml")

    data = load_document(tmp_path / "x.yaml").data
    references = data["a"]["size"], data["b"]["size"], data["size_2"]
    with np.load(tmp_path / "x.arrays.npz") as arrays:
        assert [arrays[entry["array"]].item() for entry in references] == [1, 2, 3]
    assert references[0]["array"] == "size"
