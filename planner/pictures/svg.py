"""Rewrites matplotlib's SVG, so that several figures can stand inside one HTML page.

A content security policy refuses inline styles, so these become presentation attributes. The text
colour becomes that of the page, and ids get a prefix that keeps them unique. With the prefix `map`:

    before: <path d="M 0.123456 2" style="stroke: #1b1f24" id="m1"/>
    after:  <path d="M 0.12 2" stroke="currentColor" id="map-m1"/>
"""

import re
from xml.etree import ElementTree

from planner.pictures.style import INK

_NOT_XML = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\ufffe\uffff]")
"""Characters that a user's names may contain, but XML does not allow."""


def plain_svg(saved: bytes, id_prefix: str, title: str, description: str, **attributes: str) -> str:
    """Return the rewritten SVG, with texts for screen readers and more `attributes` of its root."""
    root = ElementTree.fromstring(_NOT_XML.sub("", saved.decode()))
    for element in list(root.iter()):
        element[:] = [child for child in element if not child.tag.endswith(("style", "metadata"))]
        _simplify(element, id_prefix)

    for position, (tag, words) in enumerate((("title", title), ("desc", description))):
        child = ElementTree.Element(tag)
        child.text = _NOT_XML.sub("", words)
        root.insert(position, child)

    root.attrib |= {
        "xmlns": "http://www.w3.org/2000/svg",
        "role": "img",
        "stroke-linejoin": "round",
        "font-family": "DejaVu Sans, Verdana, sans-serif",
        **attributes,
    }
    return ElementTree.tostring(root, encoding="unicode") + "\n"


def _simplify(element: ElementTree.Element, id_prefix: str) -> None:
    """Remove an element's name spaces, white space and style, and give its ids the prefix."""
    element.tag = _local_name(element.tag)
    attributes = {_local_name(name): value for name, value in element.attrib.items()}
    element.tail = None
    if element.tag not in ("text", "tspan"):
        element.text = None

    # Matplotlib has no tooltips, so plots pass them as the URL of a shape. That becomes a link
    # around the shape, which is turned into a plain group here.
    if element.tag == "a":
        element.tag = "g"
        element.attrib = {}
        shape = element[0]
        ElementTree.SubElement(shape, "title").text = attributes["href"]
        return

    for name, value in re.findall(r"([\w-]+):\s*([^;]+)", attributes.pop("style", "")):
        if name not in ("font-family", "white-space"):
            attributes[name] = value.replace(INK, "currentColor")

    # A path's coordinates are cut to two decimals, to keep the file small.
    if "d" in attributes:
        attributes["d"] = " ".join(re.sub(r"(\.\d\d)\d+", r"\1", attributes["d"]).split())

    # Nothing refers to groups and images, so they lose their ids.
    old_id = attributes.pop("id", None)
    if old_id and element.tag not in ("g", "image"):
        attributes["id"] = f"{id_prefix}-{old_id}"
    if attributes.get("href", "").startswith("#"):
        attributes["href"] = f"#{id_prefix}-{attributes['href'][1:]}"
    element.attrib = {
        name: value.replace("url(#", f"url(#{id_prefix}-") for name, value in attributes.items()
    }


def _local_name(name: str) -> str:
    """Return a name without its name space: `{http://...}path` gives `path`."""
    _, _, local_name = name.rpartition("}")
    return local_name
