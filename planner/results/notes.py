"""The kinds of note in a result's provenance that views treat differently from the others.

A result stores a note as text, which starts with the label of its kind. The labels are therefore
part of the stored format, whereas the words after them may change.
"""

from enum import Enum


class NoteKind(Enum):
    """A kind of note; its value is its label."""

    METHOD_CHOICE = "auto picked"
    LOSING_VARIANT = "auto also tried"
    ASSUMPTION = "Assumed:"
    FITTING_CHANGE = "Fits with"
    LAUNCH_REFUSAL = "No launch file"

    @classmethod
    def of(cls, note: str) -> "NoteKind | None":
        """Return the kind of a stored note, if it has one."""
        return next((kind for kind in cls if note.startswith(kind.value)), None)

    def __str__(self) -> str:
        return self.value
