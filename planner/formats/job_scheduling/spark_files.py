"""Finds the files of a Spark event log, and streams their lines, decompressed.

A log is one file, or a folder of files if Spark rolls it over. The compression is recognised by a
file's first bytes. A file whose name ends in `.inprogress` is still being written.
"""

import gzip
import importlib
import struct
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from planner.models.base.errors import Finding, InputError

_MAX_LINE_BYTES = 256 * 2**20
"""The limit on one event; SQL plans reach tens of megabytes."""

# The first bytes of each kind of file.
GZIP = b"\x1f\x8b"
ZSTD = b"\x28\xb5\x2f\xfd"
LZ4 = b"LZ4Block"
_UNSUPPORTED = (b"PK", b"ZV", b"\x82SNAPPY", b"\xff\xfe")  # zip, lzf, snappy, UTF-16

_LZ4_HEADER = struct.Struct("<8xBII4x")
"""A block of lz4-java has its magic bytes, flags, stored size, original size and a checksum."""
_LZ4_COMPRESSED_FLAG = 0x20


def log_error(code: str, message: str, fix: str, file: Path, line: int | None = None) -> InputError:
    """Return the error for a file of the log, or for one of its lines."""
    return InputError([Finding(code=code, message=message, fix=fix, file=str(file), line=line)])


def log_files(source: Path) -> list[Path]:
    """Return the file, or those of a rolling log in their order; raises `InputError` for none."""
    # Spark names them `events_<number>_<application>`, without leading zeros.
    rolled = sorted(source.glob("events_*"), key=lambda file: (len(file.name.split("_")[1]), file))
    # Databricks dates the earlier files and calls the last one `eventlog`.
    candidates = [source, *rolled, *sorted(source.glob("eventlog-*")), source / "eventlog"]
    files = [file for file in candidates if file.is_file()]
    if not files:
        fix = "Name the log of one application: a file, or its folder `eventlog_v2_...`."
        raise log_error("import-missing", "there is no event log of this name", fix, source)
    return files


def decompressed_lines(file: Path) -> Iterator[bytes]:
    """Yield every line with its line feed, then the rest; raises `InputError` for bad bytes."""
    partial_line = bytearray()
    try:
        for chunk in _decompressed_chunks(file):
            *line_ends, unfinished = chunk.split(b"\n")
            for line_end in line_ends:
                yield bytes(partial_line) + line_end + b"\n"
                partial_line.clear()
            partial_line += unfinished
            if len(partial_line) > _MAX_LINE_BYTES:
                raise log_error("import-size", "a line has over 256 MiB", "Check the file.", file)
    except (OSError, EOFError, ValueError, zlib.error, struct.error) as error:
        if isinstance(error, InputError):
            raise
        # A log that Spark is still writing may end anywhere.
        if file.suffix != ".inprogress":
            fix = "Copy it again; with the ending `.inprogress` it is read as far as it goes."
            raise log_error("import-encoding", f"it cannot be read: {error}", fix, file) from None
    yield bytes(partial_line)


def _decompressed_chunks(file: Path) -> Iterator[bytes]:
    with file.open("rb") as raw:
        magic = raw.peek(len(LZ4))
        stream: Any = raw
        if magic.startswith(GZIP):
            stream = gzip.GzipFile(fileobj=raw)
        elif magic.startswith(ZSTD):
            stream = _pyarrow(file).CompressedInputStream(raw, "zstd")
        elif magic.startswith(LZ4):
            # Spark writes the blocks of lz4-java, which the `lz4` command does not read.
            while header := raw.read(_LZ4_HEADER.size):
                flags, stored_size, original_size = _LZ4_HEADER.unpack(header)
                block = raw.read(stored_size)
                if flags & _LZ4_COMPRESSED_FLAG:
                    block = _pyarrow(file).decompress(block, original_size, "lz4_raw", asbytes=True)
                yield block
        elif magic.startswith(_UNSUPPORTED):
            fix = "Unpack it to UTF-8 text, or log with `spark.eventLog.compression.codec zstd`."
            raise log_error(
                "import-encoding", "zip, lzf, snappy and UTF-16 are not read", fix, file
            )

        # A read that reaches a truncated end loses all its bytes, so keep the reads of an
        # unfinished log short.
        chunk_size = 64 if file.suffix == ".inprogress" else 2**16
        while chunk := stream.read(chunk_size):
            yield chunk


def _pyarrow(file: Path) -> Any:
    try:
        return importlib.import_module("pyarrow")
    except ImportError:
        message = "zstd and lz4 need the package pyarrow"
        raise log_error("import-missing", message, "Run `pip install pyarrow`.", file) from None
