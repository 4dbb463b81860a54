"""Reads rows straight from the pages of a damaged SQLite file.

SQLite reaches a row only through the schema and every page above it, so one bad page can hide a
whole table. The layout is specified at https://www.sqlite.org/fileformat2.html.
In short, each table or index is a B-tree of pages:

    page:    [page header] [2-byte offset of each cell] ... [cells]
    cell:    [child page, if interior] [record length] [row id, in a table] [record]
    record:  [header length] [serial type of each value] [values]

An interior page of a table has no records. A long record continues on a chain of overflow pages.
"""

import os
import struct
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import IO, Any

SCHEMA_PAGE = 1
"""The first page, which has the file header and the root of the table `sqlite_master`."""

# The kinds of B-tree page, which are in the first byte of the page header.
_INDEX_INTERIOR = 2
_TABLE_INTERIOR = 5
_INDEX_LEAF = 10
_TABLE_LEAF = 13
_INTERIOR = (_INDEX_INTERIOR, _TABLE_INTERIOR)
_WITH_RECORDS = (_INDEX_INTERIOR, _INDEX_LEAF, _TABLE_LEAF)

# Sizes in bytes.
_FILE_HEADER = 100
_INTERIOR_HEADER = 12
_LEAF_HEADER = 8
_LOG_HEADER = 32
_FRAME_HEADER = 24
_PAGE_NUMBER_SIZE = 4
_DEFAULT_PAGE_SIZE = 4096
_PAGE_SIZES = {2**power: 2**power for power in range(9, 16)} | {1: 65536}
"""The page size for each valid value in the file header, whose two bytes cannot hold 65536."""

# Offsets in the file header, and in a page header.
_PAGE_SIZE_AT = 16
_FREE_LIST_AT = 32
_CELL_COUNT_AT = 3
_RIGHTMOST_CHILD_AT = 8

# The serial types of values. From `_FIRST_STRING` on, even types are blobs and odd ones texts.
_CONSTANTS = {0: None, 8: 0, 9: 1}  # These types stand for a value, which then takes no bytes.
_INTEGER_BYTES = {1: 1, 2: 2, 3: 3, 4: 4, 5: 6, 6: 8}  # The length of each type of integer.
_FLOAT = 7
_FIRST_STRING = 12

_MALFORMED = (ValueError, IndexError, struct.error)


@dataclass
class Tree:
    """The readable pages of a table or index, and the number of records on them."""

    pages: set[int] = field(default_factory=set)
    record_count: int = 0
    is_complete: bool = True


class Pages:
    """The pages of a database file, numbered from 1, as updated by its write-ahead log."""

    def __init__(self, file: IO[bytes], log: bytes) -> None:
        self._file = file
        size_code = _read_uint(file.read(_FILE_HEADER), _PAGE_SIZE_AT, length=2)
        self._page_size = _PAGE_SIZES.get(size_code, _DEFAULT_PAGE_SIZE)
        self._logged = _committed_pages(log, self._page_size)
        page_count = file.seek(0, os.SEEK_END) // self._page_size
        self._page_numbers = {*range(1, page_count + 1), *self._logged}

    def tree(self, root: int) -> Tree:
        """Return what can be reached from a root page."""
        tree = Tree()
        waiting = [root]
        while waiting:
            number = waiting.pop()
            page = self._page(number)
            kind, cells = _cells(number, page)
            if kind is None or number in tree.pages:  # A damaged page, or a damaged link.
                tree.is_complete = False
                continue
            tree.pages.add(number)
            if kind in _WITH_RECORDS:
                tree.record_count += len(cells)
            if kind in _INTERIOR:
                # Each cell starts with the number of a child, and the header has the last child.
                rightmost = _header_start(number) + _RIGHTMOST_CHILD_AT
                waiting += [_read_uint(page, at) for at in (*cells, rightmost)]
        return tree

    def in_use(self) -> set[int]:
        """Return the pages that are not on the free list, where deleted rows may linger."""
        used = set(self._page_numbers)
        # The free list is a chain of trunk pages: [next trunk] [count] [that many free pages].
        trunk = _read_uint(self._page(SCHEMA_PAGE), _FREE_LIST_AT)
        while trunk in used:
            used.remove(trunk)
            page = self._page(trunk)
            count = _read_uint(page, at=_PAGE_NUMBER_SIZE)
            start = 2 * _PAGE_NUMBER_SIZE
            end = min(start + count * _PAGE_NUMBER_SIZE, self._page_size)
            used -= {_read_uint(page, at) for at in range(start, end, _PAGE_NUMBER_SIZE)}
            trunk = _read_uint(page, 0)
        return used

    def records(self, numbers: set[int]) -> Iterator[list[Any]]:
        """Yield the values of every record on these pages that can be decoded."""
        for number in sorted(numbers):
            page = self._page(number)
            kind, cells = _cells(number, page)
            if kind is not None and kind in _WITH_RECORDS:
                for cell in cells:
                    with suppress(*_MALFORMED):
                        yield _decode(self._payload(page, kind, cell))

    def _page(self, number: int) -> bytes:
        """Return a page; zeros where it is missing or the disk cannot read it."""
        if number in self._logged:
            return self._logged[number]
        if number in self._page_numbers:
            with suppress(OSError):
                self._file.seek((number - 1) * self._page_size)
                return self._file.read(self._page_size)
        return bytes(self._page_size)

    def _payload(self, page: bytes, kind: int, cell: int) -> bytes:
        """Return the record of the cell at an offset, joined with its overflow pages."""
        at = cell
        if kind == _INDEX_INTERIOR:
            at += _PAGE_NUMBER_SIZE  # Skip the child.
        length, at = _varint(page, at)
        if kind == _TABLE_LEAF:
            _rowid, at = _varint(page, at)

        local = self._bytes_in_cell(kind, length)
        if local == length:
            return page[at : at + length]

        # The cell ends with the number of the first overflow page, and each overflow page starts
        # with that of the next.
        payload = bytearray(page[at : at + local])
        following = _read_uint(page, at + local)
        seen = set()
        while len(payload) < length:
            if following in seen or following not in self._page_numbers:
                raise ValueError("the chain of overflow pages is broken")
            seen.add(following)
            overflow = self._page(following)
            payload += overflow[_PAGE_NUMBER_SIZE:]
            following = _read_uint(overflow, 0)
        return bytes(payload[:length])

    def _bytes_in_cell(self, kind: int, length: int) -> int:
        """Return how many bytes of a record are in its cell; the rest is on overflow pages.

        The formulas and their constants are fixed by the section "B-tree Pages" of the
        specification, which calls `max_local` X, `min_local` M and `local` K.
        """
        if kind == _TABLE_LEAF:
            max_local = self._page_size - 35
        else:
            max_local = (self._page_size - 12) * 64 // 255 - 23
        if length <= max_local:
            return length

        # If it can, the cell keeps just so much that the rest fills whole overflow pages.
        min_local = (self._page_size - 12) * 32 // 255 - 23
        local = min_local + (length - min_local) % (self._page_size - _PAGE_NUMBER_SIZE)
        return local if local <= max_local else min_local


def _committed_pages(log: bytes, page_size: int) -> dict[int, bytes]:
    """Return the latest committed version of each page in a write-ahead log.

    After its header, the log has frames: [page number] [file size] [salt] [checksum] [page].
    The file size is 0 except in the last frame of a transaction.
    """
    committed: dict[int, bytes] = {}
    pending: dict[int, bytes] = {}
    log_salt = log[16:24]  # It changes whenever the log is restarted.
    frame_size = _FRAME_HEADER + page_size
    for start in range(_LOG_HEADER, len(log) - frame_size + 1, frame_size):
        frame = log[start : start + frame_size]
        number, file_size, salt = struct.unpack_from(">II8s", frame)
        if salt != log_salt:  # This frame is left over from before the last restart.
            break
        pending[number] = frame[_FRAME_HEADER:]
        is_commit = file_size > 0
        if is_commit:
            committed |= pending
            pending.clear()
    return committed


def _header_start(number: int) -> int:
    """Return the offset of the page header in a page."""
    return _FILE_HEADER if number == SCHEMA_PAGE else 0


def _cells(number: int, page: bytes) -> tuple[int | None, list[int]]:
    """Return the kind of a page (`None` unless it is part of a tree) and its cells' offsets."""
    start = _header_start(number)
    kind = page[start]
    first = start + (_INTERIOR_HEADER if kind in _INTERIOR else _LEAF_HEADER)
    cell_count = _read_uint(page, start + _CELL_COUNT_AT, length=2)
    end = first + 2 * cell_count
    if kind not in (*_INTERIOR, *_WITH_RECORDS) or end > len(page):
        return None, []
    return kind, [_read_uint(page, at, length=2) for at in range(first, end, 2)]


def _decode(record: bytes) -> list[Any]:
    """Return the values of a record: a header with the type of each, then their bytes."""
    # `at` moves through the types in the header, and `start` through the values.
    header_end, at = _varint(record, 0)
    start = header_end
    values: list[Any] = []
    while at < header_end:
        serial_type, at = _varint(record, at)
        if serial_type in _CONSTANTS:
            length = 0
            values.append(_CONSTANTS[serial_type])
        elif serial_type in _INTEGER_BYTES:
            length = _INTEGER_BYTES[serial_type]
            values.append(int.from_bytes(record[start : start + length], signed=True))
        elif serial_type == _FLOAT:
            length = 8
            values += struct.unpack(">d", record[start : start + length])
        else:
            # A blob of n bytes has the type 12 + 2 n, and a text 13 + 2 n.
            length, is_text = divmod(serial_type - _FIRST_STRING, 2)
            raw = record[start : start + length]
            values.append(raw.decode() if is_text else raw)
        start += length
    if start != len(record):
        raise ValueError("the values do not fill the record")
    return values


def _varint(raw: bytes, start: int) -> tuple[int, int]:
    """Return a variable-length integer and the offset behind it.

    A byte gives seven bits, and its high bit is set if another follows. A ninth byte gives eight.
    """
    value = 0
    for at in range(start, start + 8):
        value = value << 7 | raw[at] & 0x7F
        if raw[at] < 0x80:
            return value, at + 1
    return value << 8 | raw[start + 8], start + 9


def _read_uint(raw: bytes, at: int, length: int = 4) -> int:
    """Return the big-endian unsigned integer of `length` bytes at an offset."""
    return int.from_bytes(raw[at : at + length])
