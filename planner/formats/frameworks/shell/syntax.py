r"""Recursive-descent parser for the subset of Bash that launch scripts use.

    TP=${1:-4}
    if [ $TP -gt 1 ]; then ARGS="--sequence-parallel"; fi
    torchrun pretrain_gpt.py $ARGS \
        --tensor-model-parallel-size $TP > train.log

`words_of` splits the text into words and operators, and `Parser` builds a `Block` from them: a list
of commands, branches, loops, functions and subshells. All other control flow is rewritten in terms
of these five. Words keep their quotes and `$` substitutions, since nothing is expanded here.
"""

from collections import deque
from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple

from planner.formats.frameworks.shell.words import REDIRECTION, ShellError, Word, words_of

_COMMAND_ENDS = ("", "\n", ";", "&", "|", "|&", ";;", ";&", ";;&", "&&", "||", ")")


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
        if REDIRECTION.fullmatch(self._next):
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
            substitution_start = texts.index("(") - 1  # The `<` is a word of its own.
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
        if "&" in self._next:  # The clause ends in `;&` or `;;&`.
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
        if REDIRECTION.fullmatch(word.text):
            dropped.add(at)
            dropped.add(at + 1)
    return [word for at, word in enumerate(words) if at not in dropped]
