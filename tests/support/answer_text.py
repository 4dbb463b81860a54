"""The text of a short answer, for assertions that do not depend on its wrapping."""


def said(result):
    """Return what `print(result)` shows, with single spaces between all words and cells."""
    return " ".join(str(result).split())
