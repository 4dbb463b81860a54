"""Detects the encoding of a text file, and removes artefacts of copying and pasting.

An encoding is never guessed if a wrong guess could change the text; such a file is refused.
"""

import codecs
import functools
import re
import unicodedata

from planner.models.base.errors import PicklableError

_BYTE_ORDER_MARKS = (
    (codecs.BOM_UTF8, "utf_8"),
    (codecs.BOM_UTF16_LE, "utf_16_le"),
    (codecs.BOM_UTF16_BE, "utf_16_be"),
)
_DECLARED = re.compile(
    # <?xml version="1.0" encoding="cp1252"?>
    rb"""\A\s*<\?xml\s[^>]*?encoding\s*=\s*["']([\w.-]{1,40})"""
    # A comment with `coding: cp1252` in the first two lines.
    rb"|\A[^\n]*\n?[^\n]*?#.*?coding[:=]\s*([\w.-]{1,40})"
)
# The codecs that a file may declare, such as `cp1252` or `iso8859-15`. Some others, such as
# `unicode_escape`, would transform the text.
_ALLOWED_CODECS = re.compile(
    r"cp(125\d|437|85\d|866|874|932|936|949|950)|iso8859-\d+|utf-(8|16)(-[bl]e)?|ascii|koi8-[ru]"
    r"|gb2312|gbk|gb18030|big5|euc_(jp|kr)|shift_jis|mac-roman"
)
# An ANSI escape sequence, such as `ESC[1;31m` for bold red.
_TERMINAL_COLOUR = re.compile(r"\x1b\[[0-9;]*[mK]")
# A whole text between the lines "```yaml" and "```". Groups: the leading space and the content.
_FENCED = re.compile(r"(\s*)```[^\n]*(\n.*\n)```\s*", re.DOTALL)
_WINDOWS_CODE_PAGES = tuple(f"cp125{digit}" for digit in range(9))
_SAVE = (
    "Save the file as UTF-8 (Excel: `CSV UTF-8`; editors: `Save as`, then the encoding), or "
    "declare its encoding in the first line, as in `# coding: cp1252`."
)


@functools.cache
def _ambiguous_bytes() -> re.Pattern[bytes]:
    """Return a pattern for the bytes whose meaning depends on the code page.

    Symbols such as `µ` and `°` have the same byte in every Windows code page, but letters do not.
    Any two non-ASCII bytes in a row may be one character of an East Asian code page.
    """
    ambiguous = b""
    for value in range(0x80, 0x100):
        byte = bytes([value])
        meanings = {byte.decode(page, "replace") for page in _WINDOWS_CODE_PAGES}
        is_undefined = "\ufffd" in meanings
        if len(meanings) > 1 or is_undefined:
            ambiguous += byte
    return re.compile(rb"[\x80-\xff]{2}|[" + ambiguous + b"]")


class TextError(PicklableError, ValueError):
    """Bytes that cannot be read as text: what is wrong, in which line, and the fix."""

    def __init__(self, message: str, fix: str, line: int) -> None:
        self.message, self.fix, self.line = message, fix, line
        super().__init__(f"line {line}: {message}. {fix}")


def decode(raw: bytes) -> str:
    """Return the text of a file, without byte-order mark and with Unix line ends.

    These encodings are tried in turn, and `TextError` is raised if none applies:

    1. the encoding of a byte-order mark;
    2. UTF-16 without a mark, recognised by its zero bytes;
    3. UTF-8;
    4. the encoding in an XML declaration, or in `coding: cp1252` in the first two lines;
    5. a Windows code page, if all of them agree on the meaning of the file's bytes.
    """
    for mark, name in _BYTE_ORDER_MARKS:
        if raw.startswith(mark):
            return _unix(_decode_strictly(raw[len(mark) :], name))
    if (unmarked := _unmarked_utf16(raw)) is not None:
        return _unix(_decode_strictly(raw, unmarked))
    try:
        return _unix(raw.decode())
    except UnicodeDecodeError as error:
        return _unix(_decode_legacy(raw, error.start))


def tidy(text: str) -> str:
    """Return a text in NFC, without terminal colour codes or a Markdown fence around it.

    Line numbers do not change. Without NFC, names that look alike could be unequal: macOS stores
    `ü` as `u` and a combining accent.
    """
    text = _TERMINAL_COLOUR.sub("", text)
    if (fenced := _FENCED.fullmatch(text)) is not None:
        leading_space, content = fenced.groups()
        text = leading_space + content
    return unicodedata.normalize("NFC", text)


def _unix(text: str) -> str:
    """Return the text with Unix line ends, also where a carriage return alone ends its lines."""
    text = text.lstrip("\ufeff").replace("\r\n", "\n")
    return text if "\n" in text else text.replace("\r", "\n")


def _unmarked_utf16(raw: bytes) -> str | None:
    """Return the codec of a UTF-16 text that has no byte-order mark, or `None` for other bytes.

    In UTF-16, an ASCII character has a zero as its high byte.
    """
    # The first character must have exactly one zero byte, whose position shows the byte order.
    head = raw[:4096]
    if head[:2].count(0) != 1:
        return None
    is_little_endian = head[1:2] == b"\0"
    high_bytes = head[1::2] if is_little_endian else head[::2]
    low_bytes = head[::2] if is_little_endian else head[1::2]

    # At least a quarter of the characters, of two bytes each, must have a zero high byte. Zero low
    # bytes must be rare in comparison.
    high_zeros = high_bytes.count(0)
    if high_zeros < len(head) / 8 or low_bytes.count(0) > high_zeros / 8:
        return None
    return "utf_16_le" if is_little_endian else "utf_16_be"


def _decode_strictly(raw: bytes, name: str) -> str:
    try:
        return raw.decode(name)
    except UnicodeDecodeError as error:
        line = raw[: error.start].decode(name, "replace").count("\n") + 1
        codec = name.upper().replace("_", "-")
        message = (
            f"the file declares the encoding {codec}, but byte {error.start + 1} is not valid in it"
        )
        raise TextError(message, "Save the file again as UTF-8.", line) from None


def _decode_legacy(raw: bytes, start: int) -> str:
    """Decode bytes that are not UTF-8; `start` is the offset of the first invalid byte."""
    declared = _DECLARED.match(raw)
    if declared is not None:
        in_xml, in_comment = declared.groups()
        try:
            codec = codecs.lookup((in_xml or in_comment).decode()).name
        except LookupError:
            codec = ""
        if _ALLOWED_CODECS.fullmatch(codec):
            # Remove a leading `# coding:` comment, since JSON allows no comments.
            return re.sub(r"\A(\s*)#[^\n]*coding[:=][^\n]*", r"\1", _decode_strictly(raw, codec))

    line = raw.count(b"\n", 0, start) + 1
    if b"\0" in raw:
        message = f"byte {start + 1} is not text; this looks like a binary file"
        raise TextError(message, "Give a text file; arrays in binary form go into `.npz`.", line)
    if _ambiguous_bytes().search(raw) is None:
        return raw.decode(_WINDOWS_CODE_PAGES[0])  # All of them give the same text.
    message = f"byte {start + 1} is not UTF-8 text, and the file declares no other encoding"
    raise TextError(message, _SAVE, line)
