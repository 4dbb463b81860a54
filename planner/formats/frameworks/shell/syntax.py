"""Recursive-descent parser for the subset of Bash that launch scripts use."""

import re
from collections import deque
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

PLACEHOLDER = re.compile(r"<[A-Za-z][\w /.,-]*(?<=\S)>")
"""As in `DATA=<path to data>`, which published scripts leave to their users."""

_BLANK = re.compile(r"(?:[^\S\n]|\\\n|#.*)*")
_HERE_DOCUMENT = re.compile(r"""<<-?[ \t]*['"\\]?(\w+)['"]?""")
_REDIRECTION = re.compile(r"[\d&]?[<>]{1,3}&?")
_OPERATOR = re.compile(rf"{_REDIRECTION.pattern}|;;?&|;;|&&|\|[|&]|\(\s*\)|\((?!\()|[\n;&|)]")
_CLOSERS = {"$(": ")", "${": "}", "$[": "]", '"': '"', "`": "`", "'": "'", "(": ")"}
_ENDS = ("", "\n", ";", "&", "|", "|&", ";;", ";&", ";;&", "&&", "||", ")")


class ShellError(Exception):
    """A message and its line."""


class Word(NamedTuple):
    """A word before expansion, or an operator."""

    text: str
    line: int = 0


class Command(NamedTuple):
    """A simple command, with its assignments and without redirections."""

    words: list[Word]
    outputs: Sequence[Word] = ()
    """The files to which it is redirected."""


class Branch(NamedTuple):
    """An `if`; `case`, `while`, `&&` and `||` are reduced to it."""

    condition: "Block"
    then: "Block"
    otherwise: "Block"


class Loop(NamedTuple):
    """A `for` loop."""

    name: str
    values: list[Word]
    body: "Block"


class Function(NamedTuple):
    """The definition of a function."""

    name: str
    body: "Block"


class Subshell(NamedTuple):
    """Commands in parentheses, a pipeline or the background, whose assignments end with them."""

    body: "Block"


Block = list[Command | Branch | Loop | Function | Subshell]


def end_of(text: str, start: int, *, is_quoted: bool = False) -> int:
    """Return the index after the character, quotation or substitution that begins at `start`."""
    opener = text[start : start + 2] if text[start] == "$" else text[start]
    if opener not in _CLOSERS or (is_quoted and opener in "'("):
        return start + (2 if opener == "\\" else 1)
    at = start + len(opener)
    while at < len(text):
        if text[at] == _CLOSERS[opener]:
            return at + 1
        if opener == "(" and text[at] == "#" and text[at - 1] in " \t\n(":
            at = max(text.find("\n", at), at + 1)
        else:
            at = at + 1 if opener in "'`" else end_of(text, at, is_quoted=opener == '"')
    raise ShellError(f"{opener} is never closed", text.count("\n", 0, start) + 1)


def words_of(text: str, line: int = 1) -> Iterator[Word]:
    """Yield words and operators; comments and here-documents are skipped."""
    at, previous, delimiter = 0, 0, None
    while (blank := _BLANK.match(text, at)) and (at := blank.end()) < len(text):
        line += text.count("\n", previous, at)
        previous = at
        if document := _HERE_DOCUMENT.match(text, at):
            delimiter, at = re.compile(rf"^[ \t]*{document[1]}\b|\Z", re.MULTILINE), document.end()
            continue
        operator = None if PLACEHOLDER.match(text, at) else _OPERATOR.match(text, at)
        at = operator.end() if operator else _end_of_word(text, at)
        yield Word(text[previous:at], line)
        if delimiter and text[previous] == "\n" and (end := delimiter.search(text, at)):
            delimiter, at = None, end.end()


def _end_of_word(text: str, at: int) -> int:
    while at < len(text):
        is_definition = text.startswith("()", at) and text[at - 1] != "="
        if placeholder := PLACEHOLDER.match(text, at):
            at = placeholder.end()
        elif text[at].isspace() or text[at] in ";&|)<>" or is_definition:
            break
        else:
            at = end_of(text, at)
    return at


def _command(*words: str) -> Block:
    return [Command([Word(word) for word in words])]


class Parser:
    """Turns a script into a `Block`; raises `ShellError`."""

    def __init__(self, text: str) -> None:
        self.words = deque(words_of(text))

    def block(self, *ends: str) -> Block:
        """Return the commands before one of the words `ends`, or all."""
        block: Block = []
        line = self.words[0].line if self.words else None
        while self.words and self._next not in ends:
            if not self._accept(*_ENDS):
                block += self._chain()
        if ends and not self.words:
            raise ShellError(f"`{ends[-1]}` is missing", line)
        return block

    @property
    def _next(self) -> str:
        return self.words[0].text if self.words else ""

    def _accept(self, *texts: str) -> str | None:
        return self.words.popleft().text if self.words and self._next in texts else None

    def _before(self, *ends: str) -> list[Word]:
        words = []
        while self.words and self._next not in ends:
            words.append(self.words.popleft())
        return words

    def _through(self, end: str) -> Block:
        block = self.block(end)
        self._accept(end)
        return block

    def _chain(self) -> Block:
        left = self._pipeline()
        while operator := self._accept("&&", "||"):
            right = self._pipeline()
            arms = (right, _command("false")) if operator == "&&" else (_command("true"), right)
            left = [Branch(left, *arms)]
        return [Subshell(left)] if self._accept("&") else left

    def _pipeline(self) -> Block:
        first = self._statement()
        if _REDIRECTION.fullmatch(self._next):  # That of a group or loop.
            first += self._simple()
        return [Subshell(first), Subshell(self._pipeline())] if self._accept("|", "|&") else first

    def _statement(self) -> Block:
        while self._accept("\n", "time"):
            pass
        if self._accept("!"):
            return [Branch(self._statement(), _command("false"), _command("true"))]
        if self._accept("if"):
            return self._if()
        if self._accept("case"):
            return self._case("".join(word.text for word in self._before("in", "\n")))
        if keyword := self._accept("for", "select", "while", "until"):
            return self._loop(keyword)
        if opener := self._accept("{", "("):
            return self._through("}") if opener == "{" else [Subshell(self._through(")"))]
        return self._simple()

    def _simple(self) -> Block:
        if self._next == "[[":
            return [Command(self._before("]]") + self._before(*_ENDS))]
        is_function = self._accept("function")
        words = self._before(*_ENDS, "()", *(["{"] if is_function else []))
        if (self._accept("()") or is_function) and words:
            return [Function(words[0].text, self._statement())]
        if any(word.text == "(" for word in words):  # A process substitution.
            self._through(")")
            at = [word.text for word in words].index("(")
            words[at - 1 :] = [Word("/dev/stdin")]
        redirected = {at for at, word in enumerate(words) if _REDIRECTION.fullmatch(word.text)}
        kept = [word for at, word in enumerate(words) if not {at, at - 1} & redirected]
        return [Command(kept, [file for sign, file in pairwise(words) if sign.text in (">", ">>")])]

    def _if(self) -> Block:
        condition, then = self._through("then"), self.block("elif", "else", "fi")
        is_chained = self._accept("elif", "else") == "elif"
        return [Branch(condition, then, self._if() if is_chained else self._through("fi"))]

    def _case(self, subject: str) -> Block:
        while self._accept("in", "\n", ";;", "("):
            pass
        if self._accept("esac"):
            return []
        patterns = [word.text for word in self._before(")") if word.text != "|"]
        tests = [word for pattern in patterns for word in ("||", subject, "==", pattern)]
        condition = _command("true") if "*" in patterns else _command("[[", *tests[1:], "]]")
        body = self.block(";;", ";&", ";;&", "esac")
        if "&" in self._next:
            raise ShellError("a `case` falls through", self.words[0].line)
        return [Branch(condition, body, self._case(subject))]

    def _loop(self, keyword: str) -> Block:
        header = self._before(*_ENDS, "do") if keyword in ("for", "select") else []
        condition, body = self._through("do"), self._through("done")
        if header and header[0].text.isidentifier():
            is_listed = keyword == "for" and len(header) > 1
            return [Loop(header[0].text, header[2:] if is_listed else [Word("$(choice)")], body)]
        # The number of rounds is not worked out, so whatever the body changes becomes unknown.
        rounds: Block = [Command(header), Loop("_", [Word("$(rounds)")] * 2, body + condition)]
        return [Branch(condition, rounds, [])] if keyword == "while" else condition + rounds
