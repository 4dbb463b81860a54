"""Long lists of alike entries, read as columns: values and places are those of the parser."""

import random
from collections.abc import Callable
from typing import Any

import pytest

from planner.loading.documents import yaml_alike
from planner.loading.documents.paths import Path
from planner.loading.documents.places import Place, Spot
from planner.loading.documents.yaml_reader import read_yaml
from planner.models.base.errors import InputError

FLOWS = "".join(f"  - {{from: host{k}, to: host{k + 1}, size: {k} MB}}\n" for k in range(40))
VALUES = (
    "host1",
    "16 MB",
    "5",
    "-1.5e3",
    "true",
    "null",
    '"5"',
    "'a: b'",
    "10.0.0.1:80",
    "é",
    "~",
    "x#y",
    "a'b",
    "1:30/5",
    "<b>=%",
)

TEXTS = {
    "flows": f"a: 1\nflows:\n{FLOWS}b: 2\n",
    "keys below each other": "x:\n" + "- from: a\n  to: 5 MB\n  deep: {k: [1, 2], e: []}\n" * 30,
    "last entry goes on": "x:\n" + "- from: a\n  to: b\n" * 30 + "  # and\n  name: c\ny: 1\n",
    "unlike entries between": f"x:\n{FLOWS}  - {{from: a}}\n  - b\n{FLOWS}  - [1]\n",
    "comments": "x:\n"
    + "- {a: 1, b: x#y}  # a note\n" * 20
    + "# between\n"
    + "- {a: 2, b: z}\n" * 20,
    "in a text": f"x: |\n{FLOWS}y:\n{FLOWS}",
    "in quotes": f'x: "\n{FLOWS}"\ny: 1\n',
    "in a comment": f"# [{', '.join('12345' * 40)}]\nx: 1\n",
    "rows": "x:\n" + f"  - [{', '.join(map(str, range(100)))}]\n" * 5,
    "wrapped rows": "x:\n"
    + f"  - [{', '.join(map(str, range(50)))},\n     {'7, ' * 50}8.5 ]  # ok\n" * 3,
    "words in a row": f"x: [{', '.join(VALUES[:5] * 20)}, 1e5, a b]\ny: 1\n",
    "matrix in one line": f"x: [{', '.join(['[1, 2.5, -3]'] * 40)}]\ny: {{z: [{'1,' * 99}]}}\n",
    "nested dashes": "x:\n" + ("  - - 0\n" + "    - 520\n" * 30) * 3,
    "anchors": f"x: &a [{'1, ' * 60}2]\ny: *a\nz:\n{FLOWS}",
    "repeated keys": "x:\n" + "- {a: 1, a: 2}\n" * 20,
    "numbers as keys": "x:\n" + "- {1: 1}\n" * 20,
    "aligned": "x:\n" + "- { from: a ,  to:   b }\n- {from: ab, to: c}\n" * 20,
    "no end of line": "x:\n" + "- a b\n" * 20 + "- c",
}


@pytest.fixture
def both(monkeypatch: pytest.MonkeyPatch) -> Callable[[str], Any]:
    """Return a function that reads a text as columns and by the parser alone."""

    def read(text: str) -> Any:
        monkeypatch.setattr(yaml_alike, "_WORTHWHILE", 0)
        quick = read_yaml(text)
        quick.scan()
        spots = quick.scan()
        monkeypatch.setattr(yaml_alike, "_WORTHWHILE", len(text) + 1)
        slow = read_yaml(text)
        return quick, spots, slow, slow.scan()

    return read


def every_path(data: Any, path: Path = ()) -> list[Path]:
    """Return the paths of all values."""
    steps = (
        data.items() if isinstance(data, dict) else enumerate(data if type(data) is list else ())
    )
    return [path, *(found for step, inner in steps for found in every_path(inner, (*path, step)))]


def places(root: Spot, path: Path) -> tuple[Place, Place | None, int]:
    """Return where a value and its key stand."""
    spot, depth = root.find(path)
    return spot.place, spot.key, depth


def compare(found: Any) -> None:
    """Expect the same values, findings and places from both readings."""
    quick, quick_spots, slow, slow_spots = found
    assert quick.data == slow.data
    assert repr(quick.data) == repr(slow.data)  # 1, 1.0 and true are equal.
    assert quick.findings == slow.findings
    for path in every_path(slow.data):
        assert places(quick_spots, path) == places(slow_spots, path), path


@pytest.mark.parametrize("name", TEXTS)
def test_same_as_the_parser(name: str, both: Callable[[str], Any]) -> None:
    """Values, findings and places are the same, whatever stands around or inside the lists."""
    compare(both(TEXTS[name]))


def test_lists_are_cut_out(monkeypatch: pytest.MonkeyPatch) -> None:
    """The comparison means something: nearly all of these texts has been cut out."""
    monkeypatch.setattr(yaml_alike, "_WORTHWHILE", 0)
    for name in ("flows", "keys below each other", "comments", "rows", "wrapped rows", "aligned"):
        short, parts = yaml_alike.cut_out(TEXTS[name])
        assert parts
        assert len(short.split()) < 15, name


def test_random_lists(both: Callable[[str], Any]) -> None:
    """Entries of random shape, values and layout, a few of them unlike."""
    rng = random.Random(7)
    for _ in range(40):
        keys = rng.sample(["from", "to", '"size"', "a-b"], rng.randint(1, 4))
        lines = []
        for _ in range(60):
            values = [rng.choice(VALUES) for _ in keys]
            pairs = [f"{key}: {value}" for key, value in zip(keys, values, strict=True)]
            if rng.random() < 0.05:
                pairs.append("more: [1, {a: b}]")
            lines.append(f"- {{{', '.join(pairs)}}}" if rng.random() < 0.97 else f"- {values[0]}")
        compare(both("x:\n" + "\n".join(lines) + "\n"))


def test_first_value_too_many(monkeypatch: pytest.MonkeyPatch) -> None:
    """The entry that goes beyond the limit is named, and nothing behind it is read."""
    monkeypatch.setattr(yaml_alike, "_WORTHWHILE", 0)
    monkeypatch.setattr("planner.loading.documents.yaml_reader.VALUES", 23)
    with pytest.raises(InputError) as caught:
        read_yaml(f"a: 1\nflows:\n{FLOWS}")
    (found,) = caught.value.findings
    assert (found.code, found.path, found.line) == ("too-many-values", "flows[5]", 8)


def test_far_too_many_values(monkeypatch: pytest.MonkeyPatch) -> None:
    """Unlike entries are counted by their signs before the parser goes through them."""
    text = "".join(f"- {{a: {k}, b{k}: 1}}  # x: y, z: 1\n" for k in range(100))
    monkeypatch.setattr(yaml_alike, "VALUES", 400)
    assert not yaml_alike.is_far_too_long(text, [])
    monkeypatch.setattr(yaml_alike, "VALUES", 250)
    assert yaml_alike.is_far_too_long(text, [])
