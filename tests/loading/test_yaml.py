"""YAML 1.2 on the C parser's events."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from planner.loading import load_document
from planner.loading.documents.yaml_reader import read_yaml
from planner.loading.limits import MAX_DEPTH
from planner.models.base.errors import InputError


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("1e9", 1e9),
        ("1E+3", 1000.0),
        (".5", 0.5),
        ("5.", 5.0),
        ("no", "no"),
        ("on", "on"),
        ("12:30", "12:30"),
        ("2024-01-01", "2024-01-01"),
        ("1_000", "1_000"),
        ("0o17", "0o17"),
        ("0x1F", "0x1F"),
        ("010", "010"),
        ("0b1", "0b1"),
        ("-3", -3),
        ("+3", 3),
        ("true", True),
        ("TRUE", True),
        ("tRUE", "tRUE"),
        ("~", None),
        ("", None),
        ("'1'", "1"),
        ('"true"', "true"),
        ("400 Gbit/s", "400 Gbit/s"),
        ("-", [None]),
        ("1.2.3", "1.2.3"),
        (".", "."),
        ("=", "="),
    ],
)
def test_core_schema(text: str, value: object) -> None:
    """Plain scalars are read by the YAML 1.2 core schema, with their exact Python type."""
    data = read_yaml(f"a: {text}" if text != "-" else "a:\n-").data
    assert data == {"a": value}
    assert type(data["a"]) is type(value)


def codes(text: str) -> list[tuple[str, int | None]]:
    """Return code and line of every finding of a text."""
    try:
        findings = read_yaml(text).findings
    except InputError as error:
        findings = error.findings
    return [(finding.code, finding.line) for finding in findings]


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("a: 1\nb: 2\na: 3\n", [("duplicate-key", 3)]),
        ("a: &x [*x]\n", [("yaml-alias", 1)]),
        ("a: 1\nb: *x\n", [("yaml-alias", 2)]),
        ("a: !!python/object/apply:os.system [ls]\n", [("yaml-tag", 1)]),
        ("a: !!str 1\n", [("yaml-tag", 1)]),
        ("!!str a: 1\n", [("yaml-tag", 1)]),
        ("x: &x {a: 1}\nb:\n  <<: *x\n", [("yaml-merge", 3)]),
        ("a: 1\n2.5: 3\n", [("key-not-text", 2)]),
        ("'2': 1\n2: 3\n", [("duplicate-key", 2)]),
        ("a: {b: 1,21}\n", [("number-ambiguous", 1)]),
        ("a: {b: 1,2: 3,2: 4}\n", [("duplicate-key", 1)]),
        ("null: 3\n", [("key-not-text", 1)]),
        ("? [1, 2]\n: 3\n", [("key-not-text", 1)]),
        ("a: 1\n---\nb: 2\n", [("yaml-documents", 2)]),
        ("a: 1\nb: [1, 2\n", [("yaml-syntax", 2)]),
        ("a:\n\tb: 1\n", [("yaml-syntax", 2)]),
        ("a: b: c\n", [("yaml-syntax", 1)]),
        ("a: @x\n", [("yaml-syntax", 1)]),
        ("a: 'x\n", [("yaml-syntax", 1)]),
        ("a: 1\nb: \x07\n", [("yaml-syntax", 2)]),
        ("a: [" + "[" * MAX_DEPTH + "]" * MAX_DEPTH + "]", [("too-deep", 1)]),
        ("? " * 300 + "a", [("too-deep", 1)]),
        ("- " * 300 + "a", [("too-deep", 1)]),
        ("a: 1\na: 2\nb: [\n", [("duplicate-key", 2), ("yaml-syntax", 3)]),
    ],
)
def test_yaml_errors_have_code_and_line(text: str, found: list[tuple[str, int]]) -> None:
    assert codes(text) == found


FABRIC = """\
name: fabric
pools:
  - name: gpus
    nics: [{fabric: eth, count: 8}]
fabric:
  kind: leaf_spine  # the site's own
  sizes:
    leaves: 8
    spines: 8

    lanes: 1
  links: [
    {a: x, b: y},
    {a: y, b: z}
  ]
  note: "two
    lines"
  rate: 400G
"""


@pytest.mark.parametrize(
    ("right", "slip", "message"),
    [
        ("spines: 8", "spines 8", "has no `:`"),
        ("spines: 8", "spines:8", "has no `:`"),
        ("leaves: 8", "leaves 8", "has no `:`"),
        ("kind: leaf", "kind:leaf", "has no `:`"),
        ("name: gpus", "name gpus", "has no `:`"),
        ("name: fabric", "name fabric", "has no `:`"),
        ("name: fabric", 'name: "fabric', "string is not closed"),
        ("name: fabric", "name: 'fabric", "string is not closed"),
        ("rate: 400G", 'rate: "400G', "string is not closed"),
        ("count: 8}]", "count: 8}", "bracket is not closed"),
        ("b: z}", "b: z", "bracket is not closed"),
        ("b: y},", "b: y}", "lacks a comma"),
        ("- name", "-name", "no space after its `-`"),
        ("    leaves", "     leaves", "indented differently"),
        ("    leaves", "   leaves", "indented differently"),
        ("  - name", " - name", "either this line or line 4"),
        ("  - name", "    - name", "either this line or line 4"),
        ("    leaves", "      leaves", "indented differently"),
        ("    leaves", "  leaves", "indented differently"),
        ("  kind", "    kind", "indented differently"),
        ("  kind", "kind", "indented differently"),
        ("name: fabric", "  name: fabric", "indented differently"),
        ("    spines", "     spines", "is not allowed here"),
        ("    spines", "      spines", "is not allowed here"),
        ("  links", "   links", "neither continues"),
        ("  rate", "   rate", "neither continues"),
        ("    spines", "\tspines", "contains a tab"),
    ],
)
def test_a_slip_is_reported_in_its_own_line(right: str, slip: str, message: str) -> None:
    line = FABRIC[: FABRIC.index(right)].count("\n") + 1
    with pytest.raises(InputError, match=message) as error:
        read_yaml(FABRIC.replace(right, slip, 1))
    assert [found.line for found in error.value.findings] == [line]


@pytest.mark.parametrize(
    ("text", "line", "message"),
    [
        ("a: 1\n    b: 2\n", 2, "is not allowed here"),
        ("a:\n    - x\n  b: 1\n", 3, "neither continues"),
        ("a:\n   b:\n      c: 1\n  d: 2\n  e: 3\n", 2, "indented differently"),
        ("a:\n    b: 1\n  c: 2\n", 2, "either this line or line 3 is indented wrongly"),
        ("a:\n  b: 1\n    c: 2\n", 3, "either this line or line 2 is indented wrongly"),
        ("a:\n  - {b: 1}\n - {b: 2}\n", 3, "either this line or line 2 is indented wrongly"),
        ("a:\n b: 1\n\tc: 2\n", 3, "contains a tab"),
        ('a: "x" y\n', 1, "neither continues"),
        ('a:\n  b: 1\n  c: "x" y\n', 3, "neither continues"),
    ],
)
def test_a_correct_line_near_a_slip_is_not_blamed(text: str, line: int, message: str) -> None:
    with pytest.raises(InputError, match=message) as error:
        read_yaml(text)
    assert [found.line for found in error.value.findings] == [line]


@pytest.mark.parametrize("text", ["a: 1\n%b: 2\n", "a: {b:[1}\n"])
def test_a_text_without_quotation_marks_is_not_told_to_close_one(text: str) -> None:
    with pytest.raises(InputError) as error:
        read_yaml(text)
    assert "quotation mark" not in str(error.value)


def test_a_tab_in_the_indentation_is_reported_with_a_fix() -> None:
    with pytest.raises(InputError, match=r"the indentation contains a tab\. Indent with spaces"):
        read_yaml("a:\n\tb: 1\n")


def test_first_of_repeated_keys_is_kept() -> None:
    """The rest of a text with a repeated key stays readable."""
    assert read_yaml("a: 1\na: 2\nb: 3\n").data == {"a": 1, "b": 3}


def test_aliases_are_shared_values() -> None:
    """Anchors and aliases are allowed, for scalars and for collections."""
    data = read_yaml("a: &x {b: [1, 2]}\nc: *x\nd: &y 7\ne: *y\n").data
    assert data == {"a": {"b": [1, 2]}, "c": {"b": [1, 2]}, "d": 7, "e": 7}


def test_alias_bomb_is_refused() -> None:
    """Nested aliases that would expand to 9^10 values are refused before they are."""
    lines = ["a: &a [x,x,x,x,x,x,x,x,x]"]
    for above, here in zip("abcdefghi", "bcdefghij", strict=True):
        lines.append(f"{here}: &{here} [{','.join([f'*{above}'] * 9)}]")
    assert codes("\n".join(lines)) == [("too-many-values", 7)]


def test_keys_and_values_have_source_locations(write: Callable[..., Path]) -> None:
    """Inside an alias, the location is that of the anchor."""
    path = write('a: {b: [1,\n  22]}\nc: &x\n  d: 1\n"e": *x\n', head=False)
    document = load_document(path)
    places = {
        ("a",): ((1, 4), (1, 1)),
        ("a", "b", 1): ((2, 3), (2, 3)),
        ("a", "b"): ((1, 8), (1, 5)),
        ("c", "d"): ((4, 6), (4, 3)),
        ("e",): ((5, 6), (5, 1)),
        ("e", "d"): ((4, 6), (4, 3)),
        ("a", "b", 7): ((1, 5), (1, 5)),
        ("a", "zz"): ((1, 1), (1, 1)),
        ("zz",): ((1, 1), (1, 1)),
    }
    for steps, (value, key) in places.items():
        assert document.place(steps) == value, steps
        assert document.place(steps, at_key=True) == key, steps


@pytest.mark.exhaustive
@settings(max_examples=150, deadline=None)
@given(st.binary(max_size=60) | st.text("ab:-[]{}&*!|>'\"%@`#,? \n\t1.~<", max_size=60))
def test_arbitrary_text_raises_only_input_errors(text: str | bytes) -> None:
    if isinstance(text, bytes):
        text = text.decode("latin-1")
    try:
        reading = read_yaml(text)
    except InputError:
        pass
    else:
        spot = reading.scan()
        for path in _paths(reading.data):
            assert spot.find(path)[1] == len(path)


def _paths(data: Any, path: tuple[Any, ...] = ()) -> list[tuple[Any, ...]]:
    if not isinstance(data, dict | list):
        return [path]
    steps = data.items() if isinstance(data, dict) else enumerate(data)
    return [path, *(found for step, value in steps for found in _paths(value, (*path, step)))]


def test_the_first_value_too_many_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    """Slightly past the limit, the error points at the entry that exceeds it."""
    monkeypatch.setattr("planner.loading.documents.yaml_reader.VALUES", 155)
    with pytest.raises(InputError) as caught:
        read_yaml("a: 1\nflows:\n" + "  - {from: a, to: b, size: 1 MB}\n" * 40)
    (found,) = caught.value.findings
    assert (found.code, found.path, found.line) == ("too-many-values", "flows[38]", 41)


def test_far_too_many_values_are_refused_unparsed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Far past the limit the parser does not start; comments do not count."""
    text = "".join(f"- {{a: {k}, b{k}: 1}}  # x: y, z: 1\n" for k in range(100))
    monkeypatch.setattr("planner.loading.documents.yaml_reader.VALUES", 301)
    assert len(read_yaml(text).data) == 100
    monkeypatch.setattr("planner.loading.documents.yaml_reader.VALUES", 250)
    monkeypatch.delattr("planner.loading.documents.yaml_reader.Parser")
    with pytest.raises(InputError) as caught:
        read_yaml(text)
    assert [found.code for found in caught.value.findings] == ["too-many-values"]


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("{é: x, a: 90,5 Gbit/s, b: 1}", {"é": "x", "a": "90,5 Gbit/s", "b": 1}),
        ("{a: 2,000,000 B }", {"a": "2,000,000 B"}),
        ("{a: 1.230,5ms}", {"a": "1.230,5ms"}),
        ("{a: 0,5 %}", {"a": "0,5 %"}),
        ("{a: 1,2b: 3}", {"a": 1, "2b": 3}),
        ("{a: 1,2b : 3}", {"a": 1, "2b": 3}),
        ("[a: 1,5 ms, b]", [{"a": 1}, "5 ms", "b"]),
    ],
)
def test_a_quantity_in_braces_is_not_split_at_its_comma(text: str, value: Any) -> None:
    reading = read_yaml(text)
    assert (reading.data, reading.findings) == (value, ())


@pytest.mark.parametrize(
    ("text", "is_noted"), [("[0,5 ms]", True), ("[0, 5 ms]", False), ("[0,5ms]", False)]
)
def test_a_possible_decimal_comma_in_a_list_separates_entries_with_a_note(
    text: str, is_noted: bool, caplog: pytest.LogCaptureFixture
) -> None:
    assert len(read_yaml(text).data) == 2
    assert ("For one, write `0.5 ms`." in caplog.text) == is_noted


@pytest.mark.parametrize("text", ["[0,1,5 ms]", "[0,5 ms,9 ms]", "[[0,5 GB],[5 GB,0]]"])
def test_a_compact_list_gets_no_note(text: str, caplog: pytest.LogCaptureFixture) -> None:
    read_yaml(text)
    assert not caplog.text
