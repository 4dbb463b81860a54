"""Abstract interpretation of a shell script: the commands that it would run, without running any.

A branch with a known condition is decided. Otherwise both arms are followed, and the variables in
which they differ become unknown.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from itertools import pairwise, takewhile
from pathlib import Path

from planner.formats.frameworks.configuration import Supplied, Written
from planner.formats.frameworks.shell import syntax
from planner.formats.frameworks.shell.syntax import Block, ShellError, Word
from planner.formats.frameworks.shell.values import MARK, Status, Variables, merged, unknown
from planner.formats.source import Source

MOST_STEPS = 20_000

_ASSIGNMENT = re.compile(r"([A-Za-z_]\w*)(\[.*?\])?(\+?)=(.*)", re.DOTALL)
_CALCULATION = re.compile(r"(?:let |\(\() *(\w+) *(?:([-+*/]?)=(?!=)(.*?)|\+\+|--) *(?:\)\))?")
_DECLARATIONS = ("export", "local", "declare", "readonly", "typeset")
_SUCCEEDING = ("true", ":", "cd", "mkdir", "echo", "printf", "set")


class Shell:
    """Follows a script, and collects the commands that have options; raises `ShellError`."""

    def __init__(self, path: Path, supplied: Supplied, environment: Mapping[str, str]) -> None:
        self.path, self.supplied = path, supplied
        count = sum(name.isdecimal() for name in supplied.values)
        initial = {"@": "", "*": "", "#": str(count), **environment}
        self.variables = Variables(initial, supplied.values)
        self.commands: list[tuple[Written, str]] = []
        """Each with the marks of the conditions under which it runs."""
        self.environments: dict[Written, dict[str, str]] = {}
        """The variables at each of the commands."""
        self.places: dict[str, Written] = {}
        """Where each option and variable was last written, with `_` for `-` in its name."""
        self.unread: list[Written] = []
        """Included files that are not at hand."""
        self._functions: dict[str, Block] = {}
        self._file: str | None = None
        self._conditions = ""
        self._is_reachable = True
        self._jumps: dict[str, list[tuple[dict[str, str], str]]] = {}
        self._shadowed: list[dict[str, str]] = [{}]
        self._steps = 0

    def follow(self, text: str) -> None:
        """Follow the text of a script."""
        try:
            block = syntax.Parser(re.sub(r"\\[^\S\n]+\n", "\\\\\n", text)).block()
            self._until("return", lambda: self._block(block))
        except RecursionError:
            raise ShellError("too deep nesting", None) from None

    def _block(self, block: Block) -> Status:
        status: Status = True
        for node in block:
            self._steps += 1
            if self._steps > MOST_STEPS:
                raise ShellError(f"it has over {MOST_STEPS:,} steps", None)
            match node if self._is_reachable else None:
                case syntax.Command(words):
                    status = self._command(words)
                case syntax.Branch(condition, then, otherwise):
                    status = self._branch(self._block(condition), then, otherwise)
                case syntax.Function(name, body):
                    self._functions[name] = body
                case syntax.Loop() as loop:
                    self._until("break", partial(self._loop, loop))
                case syntax.Subshell(body):
                    with self._subshell():
                        status = self._block(body)
        return status

    @contextmanager
    def _subshell(self) -> Iterator[None]:
        before = dict(self.variables.values)
        yield
        self.variables.values, self._is_reachable = before, True

    def _branch(self, condition: Status, then: Block, otherwise: Block) -> Status:
        if isinstance(condition, bool) or not self._is_reachable:
            return self._block(then if condition else otherwise)
        before, outer = dict(self.variables.values), self._conditions
        self._conditions = unknown(outer, condition)
        first = self._block(then)
        after, continues = self.variables.values, self._is_reachable
        self.variables.values, self._is_reachable = before, True
        second = self._block(otherwise)
        self._conditions = outer
        if continues:
            self._join(after, condition)
        return first if first == second else unknown(condition, str(first), str(second))

    def _join(self, other: dict[str, str], cause: str) -> None:
        """Merge the variables of another path that reaches this point."""
        own = self.variables.values if self._is_reachable else other
        self.variables.values = {
            name: merged(other.get(name, ""), own.get(name, ""), cause) for name in own | other
        }
        self._is_reachable = True

    def _until(self, jump: str, follow: Callable[[], object]) -> None:
        """Follow code that `return`, `break` or `continue` may leave early."""
        outer, self._jumps[jump] = self._jumps.get(jump, []), []
        follow()
        for values, cause in self._jumps[jump]:
            self._join(values, cause)
        self._jumps[jump] = outer

    def _loop(self, loop: syntax.Loop) -> None:
        values = [(word.text, self.variables.expand(word.text)) for word in loop.values]
        for text, value in values:
            for each in [value] if text[0] in "'\"" and "@" not in text else value.split():
                self.variables[loop.name] = each
                runs = unknown(each) if MARK.search(each) or ".." in each else True
                self._until("continue", partial(self._branch, runs, loop.body, []))

    def _command(self, words: list[Word]) -> Status:
        is_declaration = bool(words) and words[0].text in _DECLARATIONS
        if is_declaration and words[0].text == "local":
            for name in (word.text.partition("=")[0] for word in words[1:]):
                self._shadowed[-1].setdefault(name, self.variables[name])
        prefix = list(takewhile(lambda x: is_declaration or _ASSIGNMENT.fullmatch(x.text), words))
        values = [self._expand(word) for word in words[len(prefix) :] if word.text != "\n"]
        names = (word.text.partition("=")[0] for word in prefix)
        before = {name: self.variables[name] for name in names}
        for word in prefix:
            self._assign(word)
        if not values:
            return True
        status = values[0] in _SUCCEEDING or self._invoke(values, words[len(prefix)].line)
        self.variables.values |= before  # `NAME=1 command` sets it for that command only.
        return status

    def _invoke(self, values: list[str], line: int) -> Status:
        name, *arguments = values
        if name in ("[", "[[", "test"):
            return self.variables.test(arguments if name == "test" else arguments[:-1])
        if calculation := _CALCULATION.fullmatch(" ".join(values)):
            target, sign, operand = calculation.groups("")
            formula = f"{target} {sign} ({operand})" if sign else operand
            self.variables[target] = self.variables.arithmetic(formula)
        elif name in self._functions:
            self._call(self._functions[name], arguments)
        else:
            self._effect(name, arguments, line)
        return False if name in ("false", "getopts") else unknown(name)

    def _effect(self, name: str, arguments: list[str], line: int) -> None:
        text = " ".join([name, *arguments])
        if name in ("return", "break", "continue"):
            state = dict(self.variables.values), self._conditions
            self._jumps.setdefault(name, []).append(state)
            self._is_reachable = False
        elif name == "exit":
            # A certain exit before the training is a check for arguments that we were not given.
            has_trained = any(".py " in command.value for command, _ in self.commands)
            self._is_reachable = not (self._conditions or has_trained)
        elif name in ("source", ".") and arguments:
            self._include(arguments[0], line)
        elif name in ("unset", "read", "mapfile", "readarray"):
            for each in filter(str.isidentifier, arguments):
                self.variables[each] = "" if name == "unset" else unknown()
        elif name == "shift":
            self.variables.values |= dict.fromkeys("123456789", unknown())
        elif script := next((b for a, b in pairwise(arguments) if a == "-c" and "$" in b), None):
            known = dict(self.places)
            with self._subshell():
                self.follow("\n" * (line - 1) + script)
            self.places |= known
        elif name == "eval" and arguments and "--" not in text:
            self._assign(Word(arguments[0], line))
        elif "--" in text:
            # `eval` and remote shells expand their arguments once more.
            text = re.sub(r"\$\w+|\$\{[^{}]*\}", lambda each: self.variables.expand(each[0]), text)
            command = Written(text, line, self._file)
            self.commands.append((command, self._conditions))
            self.environments[command] = {**self.variables.values, **self.variables.fixed}

    def _assign(self, word: Word) -> None:
        if not (match := _ASSIGNMENT.fullmatch(word.text)):
            return
        name, index, appends, text = match.groups()
        if text.startswith("(") and text.endswith(")"):
            elements = (
                each for each in syntax.words_of(text[1:-1], word.line) if each.text != "\n"
            )
            value = " " * bool(appends) + " ".join(map(self._expand, elements))
        else:
            value = self._expand(Word(text, word.line))
        before = self.variables.values.get(name, "") if appends else ""
        self.variables[name] = unknown() if index else before + value
        self.places[name] = Written(value, word.line, self._file)

    def _expand(self, word: Word) -> str:
        for line, text in enumerate(word.text.split("\n"), word.line):
            for option in re.findall(r"--[\w-]+", text):
                self.places[option.replace("-", "_")] = Written("", line, self._file)
        return word.text if word.text == "(" else self.variables.expand(word.text)

    def _call(self, body: Block, arguments: list[str]) -> None:
        own = dict.fromkeys("123456789", "") | dict.fromkeys("@*", " ".join(arguments))
        own |= {str(at): each for at, each in enumerate(arguments, 1)} | {"#": str(len(arguments))}
        self._shadowed.append({name: self.variables[name] for name in own})
        self.variables.values |= own
        self._until("return", lambda: self._block(body))
        self.variables.values |= self._shadowed.pop()

    def _include(self, name: str, line: int) -> None:
        """Follow a sourced file; an unknown start of its path is left out."""
        relative = MARK.split(name)[-1].lstrip("/")
        if re.search(r"(activate|conda\.sh|bashrc|profile)$|/profile\.d/", name):
            return  # These set up the software, not the job.
        if not (path := self.supplied.locate(Path(relative), self.path)):
            self.unread.append(Written(MARK.sub(r"$\1", name), line, self._file))
            return
        outer, self._file = self._file, relative
        self.follow(Source(path).text)
        self._file = outer
