"""Files that cannot be read as an instance at all."""

import os
from collections.abc import Callable
from pathlib import Path

import pytest
from repeats import ALL, repeated

from planner.loading import limits, load_instance
from planner.models.base.errors import Finding, InputError

Refused = Callable[..., list[Finding]]
Write = Callable[..., Path]


def test_a_missing_file_suggests_the_nearest_name(write: Write, refused: Refused) -> None:
    path = write("")
    (found,) = refused(path.with_name("depo.yaml"))
    assert found.code == "file-missing"
    assert str(path) in found.fix


def test_a_folder_is_refused(tmp_path: Path, refused: Refused) -> None:
    (found,) = refused(tmp_path)
    assert (found.code, found.message) == ("file-unreadable", "this is a folder")


@pytest.mark.parametrize("name", ["a\0b.yaml", "x" * 5000, "problem: depot"])
def test_invalid_file_names_give_an_input_error(name: str, refused: Refused) -> None:
    (found,) = refused(name)
    assert found.code in {"file-unreadable", "file-missing"}


def test_an_unreadable_file_is_refused_with_the_os_error(
    write: Write, refused: Refused, monkeypatch: pytest.MonkeyPatch
) -> None:
    def deny(*_: object, **__: object) -> None:
        raise PermissionError(13, "Permission denied")

    path = write("")
    monkeypatch.setattr(Path, "open", deny)
    (found,) = refused(path)
    assert found.code == "file-unreadable"
    assert "Permission denied" in found.message


@pytest.mark.parametrize(
    ("raw", "code", "line"),
    [
        ("a: é\n".encode("latin-1"), "file-encoding", 1),
        (b"a: 1\nb: \xff\n", "file-encoding", 2),
        ("a: 1".encode("utf-16")[:-1], "file-encoding", 1),
        (bytes(range(32)) * 8, "yaml-syntax", 1),
        (b"\x89PNG\r\n\x1a\n\0\0", "file-encoding", 1),
        (b"", "document-empty", None),
        (b"# nothing\n", "document-empty", None),
        (b"---\n", "document-empty", None),
        (b"\n\n", "document-empty", None),
        (b"- 1\n", "wrong-type", 1),
        (b"hello\n", "wrong-type", 1),
    ],
)
def test_bad_encodings_binary_data_and_non_mappings_are_refused(
    raw: bytes, code: str, line: int | None, write: Write, refused: Refused
) -> None:
    (found,) = refused(write(raw))
    assert (found.code, found.line) == (code, line)


@repeated("suffix", [".yaml", ".json", ".toml"], quick=[".toml"], in_ci=ALL)
def test_an_oversized_file_is_refused_and_sidecars_are_suggested(
    suffix: str, tmp_path: Path, refused: Refused, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / f"huge{suffix}"
    with path.open("wb") as stream:
        os.truncate(stream.fileno(), limits.DOCUMENT_BYTES + 1)
    (found,) = refused(path)
    assert found.code == "file-too-large"
    assert "data files" in found.fix


def test_an_endless_file_is_read_only_up_to_the_size_limit(refused: Refused) -> None:
    (found,) = refused("/dev/zero")
    assert found.code == "file-too-large"


@pytest.mark.parametrize("name", ["a.yaml", "a.json", "a.toml"])
def test_a_document_with_too_many_values_is_refused(
    name: str, write: Write, refused: Refused, monkeypatch: pytest.MonkeyPatch
) -> None:
    reader = name.removeprefix("a.")
    monkeypatch.setattr(f"planner.loading.documents.{reader}_reader.VALUES", 50)
    row = ",".join("0" * 60)
    text = {"yaml": f"a: [{row}]", "json": f'{{"a": [{row}]}}', "toml": f"a = [{row}]"}[reader]
    (found,) = refused(write(text, name, head=False))
    assert found.code == "too-many-values"


def test_control_characters_are_shown_escaped(write: Write) -> None:
    path = write('"\\e[31mred": 1\n')
    with pytest.raises(InputError) as caught:
        load_instance(path)
    assert "\x1b" not in str(caught.value)
    assert "\\x1b[31mred" in str(caught.value)
