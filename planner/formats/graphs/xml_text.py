"""XML files as elements, found by their tags in whatever namespace."""

from typing import TYPE_CHECKING

from planner.formats.source import Source

if TYPE_CHECKING:
    from xml.etree.ElementTree import Element


def parse(file: Source, form: str) -> "Element":
    """Return the root of an XML file; `form` says how the file should be written.

    Raises `InputError` (`import-syntax`) for what is no XML or declares entities, which can unfold
    to any size.
    """
    from xml.etree import ElementTree

    if "<!ENTITY" in file.text:
        file.stop("import-syntax", "XML entity declarations are not supported", form)
    try:
        return ElementTree.fromstring(file.text)
    except ElementTree.ParseError as error:
        file.stop("import-syntax", f"this is not XML: {error}", form, line=error.position[0])
    except (LookupError, RecursionError, ValueError):
        file.stop("import-syntax", "the XML has an unknown encoding or is nested too deeply", form)


def children(element: "Element", tag: str) -> "list[Element]":
    """Return the elements right below another that have a tag."""
    return [child for child in element if _is(child, tag)]


def descendants(element: "Element", tag: str) -> "list[Element]":
    """Return the elements anywhere below another that have a tag, in the order of the file."""
    return [child for child in element.iter() if _is(child, tag)]


def _is(element: "Element", tag: str) -> bool:
    return isinstance(element.tag, str) and element.tag.rpartition("}")[2] == tag
