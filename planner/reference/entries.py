"""Lists of fields and options in which an entry is explained once, and linked to afterwards."""

import posixpath
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from pydantic import BaseModel

MIN_LINKED_WORDS = 16
"""Repeated entries that are shorter than this in total are easier to read than a link."""


@dataclass(frozen=True, slots=True)
class Section:
    """A heading on a page, whose path starts at `docs/`."""

    page: str
    title: str

    def url(self, page: str) -> str:
        """Return the address of this section relative to `page`."""
        path = "" if page == self.page else posixpath.relpath(self.page, f"{page}/..")
        # As on GitHub: lower case, no punctuation, and hyphens for spaces.
        anchor = re.sub(r"[^\w\- ]", "", self.title.lower()).replace(" ", "-")
        return f"{path}#{anchor}"


@dataclass(slots=True)
class Index:
    """The section in which each record and each list entry was first explained."""

    records: dict[type[BaseModel], Section] = field(default_factory=dict)
    entries: dict[tuple[str, str], Section] = field(default_factory=dict)
    """The keys are pairs of a name and its text."""

    def listed(self, section: Section, entries: Mapping[str, str]) -> Iterator[str]:
        """Yield the Markdown list of a section; `entries` has the text that follows each name.

        Entries that an earlier section has with the same name and text become one link to it.
        """
        names_by_origin: dict[Section, list[str]] = {}
        for name, text in entries.items():
            origin = self.entries.setdefault((name, text), section)
            names_by_origin.setdefault(origin, []).append(name)

        explained = dict(entries)
        links = []
        for origin, names in names_by_origin.items():
            word_count = sum(len(entries[name].split()) for name in names)
            if origin != section and word_count >= MIN_LINKED_WORDS:
                link = f"[{origin.title}]({origin.url(section.page)})"
                links.append(f"- `{'`, `'.join(names)}`: as in {link}.")
                explained = {name: text for name, text in explained.items() if name not in names}

        yield from (f"- `{name}`{text}" for name, text in explained.items())
        yield from (*links, "")
