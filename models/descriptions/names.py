"""Tolerant matching of a name, as a user writes it, with a catalog of models or hardware.

`matches` lists the entries that a name may stand for, and `find` returns the only one or raises an
error with suggestions. `meta-llama/Meta-Llama-3-8B-Instruct`, say, finds `llama-3-8b`.

Case, punctuation, the owner of a repository id and a leading maker do not count, nor do words that
leave a model's shape as it is (`Instruct`, `FP8`, a date). Punctuation between digits counts where
it changes a number: `qwen3-17b` is not `qwen3-1.7b`.
"""

import difflib
import re
from collections.abc import Mapping
from typing import Any

from planner.models.base.field_errors import field_error

Catalog = Mapping[str, Mapping[str, Any]]
"""Entries by name. An entry may list other names under `aliases`. With `any_suffix`, its name may
be followed by any words that do not name another family (`deepseek-r1-distill-qwen-7b`)."""

_LISTED = 12
"""A catalog of up to this many names is shown whole in a message."""


_MAKER = re.compile(r"^(meta|nvidia|amd)[-_\s]+")
_SAME_SHAPE = re.compile(
    r"instruct|chat|base|it|pt|thinking|hf|bf16|fp16|fp8|nvfp4|mxfp4|int4|int8|awq|gptq|gguf"
    r"|(0[1-9]|1[0-2])[0-3]\d|2[3-9](0[1-9]|1[0-2])"  # A date as MMDD or YYMM: 0528, 2507.
)
"""Words for a fine-tuning, a number format or a date, which leave a model's dimensions alone."""
_BETWEEN_DIGITS = re.compile(r"(?<=\d)[^a-z0-9]+(?=\d)")
_IN_SIZE = re.compile(r"(?<=\d)[^a-z0-9]+(?=[\d.]+b)")
"""Punctuation after a digit, before or inside a size such as `1.7b`."""
_LONGEST_NAME = 200
"""Characters of a name that are split into words; it limits the work on a malformed name."""


def normalised(name: object) -> str:
    """Return a name without case, punctuation and the owner of a repository id."""
    return re.sub(r"[^a-z0-9]", "", _bare(name))


def has_word(name: object, pattern: str) -> bool:
    """Return whether whole words of a name, in lower case and joined by `-`, match a pattern."""
    return before_word(name, pattern) is not None


def before_word(name: object, pattern: str) -> str | None:
    """Return the part of a name before the words that `has_word` finds; `None` without them."""
    words = re.sub(r"[_\s]", "-", _bare(name)[:_LONGEST_NAME])
    found = re.search(rf"(?<![a-z\d])({pattern})(?![a-z\d])", words)
    return words[: found.start()].rstrip("-") if found else None


def matches(name: object, catalog: Catalog, *, by_prefix: bool = True) -> list[str]:
    """Return the entries that a name may stand for: one if it is clear, none if it is unknown.

    Without `by_prefix`, no entry takes `any_suffix`.
    """
    if isinstance(name, str) and name in catalog:
        return [name]

    words = re.split(r"[-_\s]+", _MAKER.sub("", _bare(name))[:_LONGEST_NAME])
    for spelling in _spellings(name, words):
        keys = []
        for key, entry in catalog.items():
            if any(_is_same_name(spelling, known) for known in (key, *entry.get("aliases", ()))):
                keys.append(key)
        if keys:
            return keys
    return _matches_by_prefix(words, catalog) if by_prefix else []


def _spellings(name: object, words: list[str]) -> list[str]:
    """Return the forms of a name to try, from the most specific to the least."""
    spellings = [_bare(name), "-".join(words)]

    # Drop trailing words one by one: a release such as `Instruct-2507` may have its own entry.
    end = len(words)
    while end > 1 and _SAME_SHAPE.fullmatch(words[end - 1]):
        end -= 1
        spellings.append("-".join(words[:end]))

    spellings.append("-".join(word for word in words if not _SAME_SHAPE.fullmatch(word)))
    return list(dict.fromkeys(spellings))


def _bare(name: object) -> str:
    """Return a name in lower case, without the owner of a repository id."""
    return str(name).strip().rstrip("/").rpartition("/")[2].lower()


def _is_same_name(written: str, known: str) -> bool:
    """Return whether two names have the same letters and digits, and the same numbers."""
    if normalised(written) != normalised(known):
        return False

    # The user may separate digits only where the known name does, and must do so around a size,
    # unless the name is written without any punctuation. For example, `qwen3-17b` is not
    # `qwen3-1.7b`, because it lacks the separator between 1 and 7.
    separators = _separator_positions(_BETWEEN_DIGITS, written)
    allowed = _separator_positions(_BETWEEN_DIGITS, known.lower())
    required = set() if written.isalnum() else _separator_positions(_IN_SIZE, known.lower())
    return required <= separators <= allowed


def _separator_positions(pattern: re.Pattern[str], name: str) -> set[int]:
    """Return after how many letters and digits the pattern occurs."""
    return {len(normalised(name[: gap.start()])) for gap in pattern.finditer(name)}


def _matches_by_prefix(words: list[str], catalog: Catalog) -> list[str]:
    """Return the entries with `any_suffix` whose name is the longest prefix of the words."""
    known_families = families(catalog)

    key_of_prefix = {}
    for key, entry in catalog.items():
        if not entry.get("any_suffix"):
            continue
        key_of_prefix[key] = key
        if "base" in entry:
            # An entry with a `base` is a later release of that model. Its aliases count as prefixes
            # too, so that a name which begins with one finds this release instead of the base.
            for alias in entry.get("aliases", ()):
                key_of_prefix[alias] = key

    # Move one word after another from the end of the prefix to the suffix.
    for length in range(len(words) - 1, 0, -1):
        if _family(words[length]) in known_families:
            break  # A suffix that names a family, as in a distilled model, means another shape.
        prefix = "-".join(words[:length])
        keys = [key for known, key in key_of_prefix.items() if _is_same_name(prefix, known)]
        if keys:
            return list(dict.fromkeys(keys))
    return []


def has_unknown_release(name: str, key: str, catalog: Catalog) -> bool:
    """Return whether a name has a date or another suffix that its entry `key` does not know.

    Such a name may stand for another release of the model, whose settings could differ.
    """
    known = normalised("".join((key, *catalog[key].get("aliases", ()))))
    words = re.split(r"[-_\s]+", _MAKER.sub("", _bare(name)))

    # Of the words that leave the shape alone, only dates count; they consist of digits.
    significant = [word for word in words if word.isdigit() or not _SAME_SHAPE.fullmatch(word)]
    return any(normalised(word) not in known for word in significant)


def families(catalog: Catalog) -> set[str]:
    """Return the leading letters of the entries' names, such as `qwen` and `llama`."""
    return {_family(key) for key in catalog} - {""}


def _family(name: str) -> str:
    """Return the leading letters of a name: `qwen` for `Qwen3-8B`."""
    return re.split(r"[^a-z]", name.lower(), maxsplit=1)[0]


def find(
    name: object, catalog: Catalog, *, code: str, what: str, otherwise: str, list_all: bool = False
) -> str:
    """Return the key of the entry that a name stands for.

    Parameters
    ----------
    name
        As the user wrote it.
    catalog
        The entries to choose from.
    code
        Error code for a name that is unknown or stands for several entries.
    what
        The kind of entry, for the message: `GPU`.
    otherwise
        What to do without a name, for the message: `give its dimensions`.
    list_all
        Whether the message lists the whole catalog, because similar names mean different things.
    """
    keys = matches(name, catalog)
    if len(keys) == 1:
        return keys[0]

    shown = str(name)[:80]
    if keys:
        message = f"`{shown}` matches more than one {what}"
        raise field_error(code, message, f"Write one of {', '.join(keys)}.")

    message = f"no {what} is called `{shown}`"
    if list_all:
        raise field_error(code, message, f"Write one of {', '.join(catalog)}, or {otherwise}.")
    fix = f"Write a name such as {', '.join(_suggestions(shown, catalog))}, or {otherwise}."
    raise field_error(code, message, fix)


def _suggestions(name: str, catalog: Catalog) -> list[str]:
    """Return the keys to offer for an unknown name: all, its completions, or the most similar."""
    if len(catalog) <= _LISTED:
        return list(catalog)

    completions = [key for key in catalog if key.lower().startswith(_bare(name))]
    if completions:
        return completions[:_LISTED]

    key_of = {normalised(key): key for key in catalog}
    similar = difflib.get_close_matches(normalised(name), key_of, n=4, cutoff=0.0)
    return [key_of[spelling] for spelling in similar]
