"""XML files as elements, found by their tags in whatever namespace."""

import re
import unicodedata
from typing import TYPE_CHECKING

from planner.formats.source import Source
from planner.loading.documents.text import decode

if TYPE_CHECKING:
    from xml.etree.ElementTree import Element

_USE_UTF8 = "save it as UTF-8, and declare `UTF-8`"


def parse(file: Source, form: str) -> "Element":
    """Return the root of an XML file, in NFC; `form` says how the file should be written.

    Raises `InputError` (`import-syntax`) if the file is not XML, or if it declares entities, which
    can expand to any size.
    """
    from xml.etree import ElementTree
    from xml.parsers.expat import errors

    # The parser reads the declared encoding from the bytes, but cannot skip a Markdown fence.
    content: bytes | str = file.raw
    text = decode(file.raw, errors="replace")
    if text.lstrip().startswith("```"):
        # The fence leaves a blank line, after which a declaration is not allowed.
        text = re.sub(r"<\?xml .*?\?>", "", file.text, count=1)
        content = text

    if "<!ENTITY" in text:
        file.stop("import-syntax", "XML entity declarations are not supported", form)
    try:
        root = ElementTree.fromstring(content)
    except ElementTree.ParseError as error:
        # A byte that is invalid in the declared encoding is reported as an invalid token.
        causes = (
            errors.XML_ERROR_INVALID_TOKEN,
            errors.XML_ERROR_INCORRECT_ENCODING,
            errors.XML_ERROR_UNKNOWN_ENCODING,
        )
        fix = form
        if errors.messages[error.code] in causes:
            fix += f" If the file declares another encoding, {_USE_UTF8}."
        file.stop("import-syntax", f"this is not XML: {error}", fix, line=error.position[0])
    except (LookupError, ValueError):
        fix = f"Open the file in that encoding, {_USE_UTF8}."
        file.stop("import-syntax", "the declared encoding is not supported", fix, line=1)

    _normalise(root)
    return root


def _normalise(root: "Element") -> None:
    """Put all texts into NFC, as other files are, so that names that look alike are equal."""
    for element in root.iter():
        if element.text:
            element.text = unicodedata.normalize("NFC", element.text)
        for name, value in element.items():
            element.set(name, unicodedata.normalize("NFC", value))


def children(element: "Element", tag: str) -> "list[Element]":
    """Return the elements right below another that have a tag."""
    return [child for child in element if _has_tag(child, tag)]


def descendants(element: "Element", tag: str) -> "list[Element]":
    """Return the elements anywhere below another that have a tag, in the order of the file."""
    return [child for child in element.iter() if _has_tag(child, tag)]


def _has_tag(element: "Element", tag: str) -> bool:
    # ElementTree writes a tag in a namespace as `{namespace}tag`.
    return isinstance(element.tag, str) and element.tag.rpartition("}")[2] == tag
