r"""Recursive-descent parser for the subset of Bash that launch scripts use.

    TP=${1:-4}
    if [ $TP -gt 1 ]; then ARGS="--sequence-parallel"; fi
    torchrun pretrain_gpt.py $ARGS \
        --tensor-model-parallel-size $TP > train.log

`words_of` splits the text into words and operators, and `Parser` builds a `Block` from them: a list
of commands, branches, loops, functions and subshells. All other control flow is rewritten in terms
of these five. Words keep their quotes and `$` substitutions, since nothing is expanded here.
"""

import re
from collections import deque
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

PLACEHOLDER = re.compile(r"<[A-Za-z][\w /.,-]*(?<=\S)>")
"""As in `DATA=<path to data>`, which published scripts leave to their users."""

_BLANK = re.compile(r"(?:[^\S\n]|\\\n|#.*)*")
"""Spaces, line continuations and comments. A line break is an operator instead."""
_HERE_DOCUMENT = re.compile(r"""<<-?[ \t]*['"\\]?(\w+)['"]?""")
_REDIRECTION = re.compile(r"[\d&]?[<>]{1,3}&?")
_OPERATOR = re.compile(rf"{_REDIRECTION.pattern}|;;?&|;;|&&|\|[|&]|\(\s*\)|\((?!\()|[\n;&|)]")
_CLOSERS = {"$(": ")", "${": "}", "$[": "]", '"': '"', "`": "`", "'": "'", "(": ")"}
"""The character that closes each kind of quotation or substitution."""
_COMMAND_ENDS = ("", "\n", ";", "&", "|", "|&", ";;", ";&", ";;&", "&&", "||", ")")


class ShellError(Exception):
    """A script cannot be followed. The arguments are the cause, and its line or `None`."""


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
    """Return the index after the character, quotation or substitution that begins at `start`.

    `is_quoted` says that `start` is within double quotes, where `'` and `(` open nothing.
    """
    opener = text[start : start + 2] if text[start] == "$" else text[start]
    if opener == "\\":
        return start + 2  # The backslash and the character that it escapes.
    if opener not in _CLOSERS or (is_quoted and opener in "'("):
        return start + 1

    at = start + len(opener)
    while at < len(text):
        if text[at] == _CLOSERS[opener]:
            return at + 1
        if opener == "(" and text[at] == "#" and text[at - 1] in " \t\n(":
            # A comment among the elements of an array may contain unmatched quotes, so skip it.
            at = max(text.find("\n", at), at + 1)
        elif opener in "'`":
            at += 1  # Nothing is nested within these quotes.
        else:
            at = end_of(text, at, is_quoted=opener == '"')
    raise ShellError(f"{opener} is never closed", text.count("\n", 0, start) + 1)


def words_of(text: str, line: int = 1) -> Iterator[Word]:
    """Yield the words and operators of a text that begins on `line`.

    Comments and here-documents (`<<EOF` and the lines up to `EOF`) are skipped.
    """
    at = 0
    word_start = 0
    document_end = None  # The pattern that ends a here-document announced on the current line.
    while blank := _BLANK.match(text, at):
        at = blank.end()
        if at >= len(text):
            return
        line += text.count("\n", word_start, at)
        word_start = at

        if document := _HERE_DOCUMENT.match(text, at):
            document_end = re.compile(rf"^[ \t]*{document[1]}\b|\Z", re.MULTILINE)
            at = document.end()
            continue

        # The `<` that opens a placeholder is not a redirection.
        operator = None if PLACEHOLDER.match(text, at) else _OPERATOR.match(text, at)
        at = operator.end() if operator else _end_of_word(text, at)
        yield Word(text[word_start:at], line)

        # The body of a here-document begins after the next line break.
        if document_end and text[word_start] == "\n":
            if last_line := document_end.search(text, at):
                at = last_line.end()
                document_end = None


def _end_of_word(text: str, at: int) -> int:
    """Return the index after the word that begins at `at`."""
    while at < len(text):
        # `name()` defines a function, whereas `name=()` assigns an empty array.
        is_definition = text.startswith("()", at) and text[at - 1] != "="
        if placeholder := PLACEHOLDER.match(text, at):
            at = placeholder.end()
        elif text[at].isspace() or text[at] in ";&|)<>" or is_definition:
            break
        else:
            at = end_of(text, at)
    return at


def _command(*words: str) -> Block:
    """Return a block of one command that is not in the script, such as `true`."""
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
            if not self._accept(*_COMMAND_ENDS):
                block += self._chain()
        if ends and not self.words:
            raise ShellError(f"`{ends[-1]}` is missing", line)
        return block

    @property
    def _next(self) -> str:
        return self.words[0].text if self.words else ""

    def _accept(self, *texts: str) -> str | None:
        """Consume and return the next word if it is one of `texts`."""
        if self.words and self._next in texts:
            return self.words.popleft().text
        return None

    def _words_before(self, *ends: str) -> list[Word]:
        """Consume and return the words up to, but excluding, one of `ends`."""
        words = []
        while self.words and self._next not in ends:
            words.append(self.words.popleft())
        return words

    def _block_through(self, end: str) -> Block:
        """Parse the commands up to the word `end`, and consume that word too."""
        block = self.block(end)
        self._accept(end)
        return block

    def _chain(self) -> Block:
        """Parse pipelines that are joined by `&&` and `||`, and a final `&`."""
        chain = self._pipeline()
        while operator := self._accept("&&", "||"):
            right = self._pipeline()
            if operator == "&&":
                chain = [Branch(chain, then=right, otherwise=_command("false"))]
            else:
                chain = [Branch(chain, then=_command("true"), otherwise=right)]

        runs_in_background = self._accept("&")
        return [Subshell(chain)] if runs_in_background else chain

    def _pipeline(self) -> Block:
        """Parse `a | b | ...`, where each statement runs in a subshell of its own."""
        first = self._statement()

        # The redirection of a group or loop, as in `done > log`, becomes a command without words.
        if _REDIRECTION.fullmatch(self._next):
            first += self._simple()

        if self._accept("|", "|&"):
            return [Subshell(first), Subshell(self._pipeline())]
        return first

    def _statement(self) -> Block:
        """Parse one compound or simple command."""
        while self._accept("\n", "time"):
            pass

        if self._accept("!"):
            return [Branch(self._statement(), then=_command("false"), otherwise=_command("true"))]
        if self._accept("if"):
            return self._if()
        if self._accept("case"):
            return self._case("".join(word.text for word in self._words_before("in", "\n")))
        if keyword := self._accept("for", "select", "while", "until"):
            return self._loop(keyword)
        if self._accept("{"):
            return self._block_through("}")
        if self._accept("("):
            return [Subshell(self._block_through(")"))]
        return self._simple()

    def _simple(self) -> Block:
        """Parse a simple command, or the definition of a function."""
        # Within `[[ ]]`, operators such as `&&` and `>` are ordinary words of the test.
        if self._next == "[[":
            return [Command(self._words_before("]]") + self._words_before(*_COMMAND_ENDS))]

        # A function is defined by `name() body` or by `function name { ... }`.
        has_keyword = self._accept("function")
        if has_keyword:
            words = self._words_before(*_COMMAND_ENDS, "()", "{")
        else:
            words = self._words_before(*_COMMAND_ENDS, "()")
        has_parentheses = self._accept("()")
        if (has_parentheses or has_keyword) and words:
            return [Function(words[0].text, self._statement())]

        # A process substitution, `<(commands)`, is replaced by a file whose content is unknown.
        texts = [word.text for word in words]
        if "(" in texts:
            self._block_through(")")
            substitution_start = texts.index("(") - 1
            words[substitution_start:] = [Word("/dev/stdin")]

        outputs = [file for sign, file in pairwise(words) if sign.text in (">", ">>")]
        return [Command(_without_redirections(words), outputs)]

    def _if(self) -> Block:
        """Parse what follows `if` or `elif`."""
        condition = self._block_through("then")
        then = self.block("elif", "else", "fi")
        if self._accept("elif", "else") == "elif":
            otherwise = self._if()
        else:
            otherwise = self._block_through("fi")
        return [Branch(condition, then, otherwise)]

    def _case(self, subject: str) -> Block:
        """Parse the remaining clauses of `case subject in` as a chain of branches."""
        while self._accept("in", "\n", ";;", "("):
            pass
        if self._accept("esac"):
            return []

        # The patterns `a|b)` become the condition `[[ subject == a || subject == b ]]`.
        patterns = [word.text for word in self._words_before(")") if word.text != "|"]
        comparisons: list[str] = []
        for pattern in patterns:
            if comparisons:
                comparisons.append("||")
            comparisons += [subject, "==", pattern]
        condition = _command("true") if "*" in patterns else _command("[[", *comparisons, "]]")

        body = self.block(";;", ";&", ";;&", "esac")
        if "&" in self._next:
            raise ShellError("a `case` falls through", self.words[0].line)
        return [Branch(condition, body, self._case(subject))]

    def _loop(self, keyword: str) -> Block:
        """Parse what follows the `keyword` of a loop.

        An invented command substitution, such as `$(choice)`, stands for an unknown value.
        """
        header = []
        if keyword in ("for", "select"):
            header = self._words_before(*_COMMAND_ENDS, "do")
        condition = self._block_through("do")
        body = self._block_through("done")

        # The header is `NAME in VALUES`. The value is unknown without a list, and for `select`.
        if header and header[0].text.isidentifier():
            is_listed = keyword == "for" and len(header) > 1
            values = header[2:] if is_listed else [Word("$(choice)")]
            return [Loop(header[0].text, values, body)]

        # This leaves `while`, `until` and `for ((...))`, whose rounds are not counted. They become
        # two rounds that may or may not run, so whatever the body changes becomes unknown.
        rounds: Block = [Command(header), Loop("_", [Word("$(rounds)")] * 2, body + condition)]
        if keyword == "while":
            return [Branch(condition, then=rounds, otherwise=[])]
        return condition + rounds


def _without_redirections(words: list[Word]) -> list[Word]:
    """Return the words except for redirection operators and the target that follows each."""
    dropped = set()
    for at, word in enumerate(words):
        if _REDIRECTION.fullmatch(word.text):
            dropped.add(at)
            dropped.add(at + 1)
    return [word for at, word in enumerate(words) if at not in dropped]
