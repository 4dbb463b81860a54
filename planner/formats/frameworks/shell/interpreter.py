"""Abstract interpretation of a shell script: the commands that it would run, without running any.

A branch with a known condition is decided. Otherwise both arms are followed, and the variables in
which they differ become unknown. So do those of a statement that may assign and is not understood.
"""

import fnmatch
import glob
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from itertools import pairwise, takewhile
from pathlib import Path

from planner.formats.frameworks.configuration import Supplied, Written
from planner.formats.frameworks.shell import syntax
from planner.formats.frameworks.shell.syntax import Block, ShellError, Word
from planner.formats.frameworks.shell.values import (
    ARRAY,
    EXPORTED,
    FOLDER,
    MARK,
    NAME,
    Status,
    Variables,
    merged,
    unknown,
)
from planner.formats.source import Source

MOST_STEPS = 20_000

_ASSIGNMENT = re.compile(r"([A-Za-z_]\w*)(\[.*?\])?(\+?)=(.*)", re.DOTALL)
_CALCULATION = re.compile(r"(?:let |\(\() *(\w+) *(?:([-+*/]?)=(?!=)(.*?)|\+\+|--) *(?:\)\))?")
_DECLARATIONS = ("export", "local", "declare", "readonly", "typeset")
_TESTS = ("[", "[[", "test")
_SUCCEEDING = ("true", ":", "mkdir", "echo", "printf", "set")
_ASSIGNING = re.compile(
    rf"(?:builtin |command )?(?:(?:printf -v|wait .*-p) ?(\S+)"
    rf"|(?:read|mapfile|readarray|getopts|{'|'.join(_DECLARATIONS)})( .*|$))",
    re.DOTALL,
)
"""Commands that assign to their arguments."""
_EVALUATING = re.compile(r"(eval|alias|builtin|let|source|unset|command(?! -v)) |trap .*DEBUG")
_REPOSITIONING = re.compile(r"shift\b|set (?:[-+]\w*o \w+ ?|[-+]\w+ ?)*+.")
_WRITING = re.compile(r"(sed|yq) .*-i|(tee|cp|mv) ")
_WITHOUT_EFFECT = re.compile(
    r"eval \W*(\$\(|`)[^)]*(conda|mamba|pyenv|module|spack|brew|ssh-agent)|\[ -n \$\S+ \]$"
)
"""The set-up of software, and a test that always succeeds for lack of quotes."""
_TRAINS = re.compile(r"\.py | (sft|train|rlhf|dpo) ")


class Shell:
    """Follows a script, and collects the commands that have settings; raises `ShellError`."""

    def __init__(self, path: Path, supplied: Supplied, environment: Mapping[str, str]) -> None:
        self.path, self.supplied = path, supplied
        fixed = dict(supplied.values)
        arguments = {name: fixed.pop(name) for name in sorted(fixed) if name.isdecimal()}
        initial = dict.fromkeys("@*", " ".join(arguments.values())) | {"#": str(len(arguments))}
        initial |= dict.fromkeys(("HOME", "PWD", "USER", "HOSTNAME", "RANDOM"), unknown())
        initial |= {EXPORTED + name: "yes" for name in fixed}
        self.variables = Variables({**initial, **arguments, **environment}, fixed)
        self.commands: list[tuple[Written, str]] = []
        """Each with the marks of the conditions under which it runs."""
        self.environments: dict[Written, dict[str, str]] = {}
        """The variables at each of the commands."""
        self.places: dict[str, Written] = {}
        """Where each option and variable was last written, with `_` for `-` in its name."""
        self.command_places: dict[Written, dict[str, Written]] = {}
        """The same at each of the commands."""
        self.unread: list[Written] = []
        """Included files that are not at hand."""
        self.unnamed: list[Written] = []
        """Variables without a value that name an included file."""
        self.outputs: set[str] = set()
        """The names of the files that the script writes: what they hold now does not count."""
        self._guarded: set[str] = set()
        """Variables with attributes that change what an assignment does."""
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
                case syntax.Command(words, outputs):
                    self.outputs |= {Path(self.variables.expand(x.text)).name for x in outputs}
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
        if words and words[0].text in _DECLARATIONS:
            self._declare(words[0].text, words[1:])
            return True
        prefix = list(takewhile(lambda word: _ASSIGNMENT.fullmatch(word.text), words))
        rest = [word for word in words[len(prefix) :] if word.text != "\n"]
        values = list(map(self._expand, rest))
        before = {name: self.variables[name] for name in (x.text.split("=")[0] for x in prefix)}
        for word in prefix:
            self._assign(word)
        if not values:
            return not any(re.search(r"\$\((?!\()|`", word.text) for word in prefix) or unknown()
        if _WITHOUT_EFFECT.match(" ".join(word.text for word in rest)):
            return True
        for at, word in enumerate(rest[1:], 1):
            # An empty value must not turn a flag into a switch.
            if values[at - 1].startswith("--") and re.fullmatch(r"""['"][^@]*""", word.text):
                values[at] = values[at] or "''"
            elif values[at - 1] in ("=", "==", "!=") and values[0] in _TESTS:
                pattern = self.variables.expand(word.text, is_pattern=True)
                values[at] = pattern if values[0] == "[[" else glob.escape(values[at])
        exports = {EXPORTED + name: "yes" for name in before}
        before |= {key: self.variables.values.get(key, "") for key in exports}
        self.variables.values |= exports
        status = self._invoke(values, rest[0].line)
        self.variables.values |= before  # `NAME=1 command` sets it for that command only.
        return status

    def _declare(self, keyword: str, words: list[Word]) -> None:
        options = "".join(word.text for word in words if word.text.startswith("-"))
        is_local = keyword not in ("export", "readonly") and "g" not in options
        earlier: set[str] = set()
        for word in words:
            name = word.text.partition("=")[0]
            if is_local and len(self._shadowed) > 1 and name not in self._shadowed[-1]:
                self._shadowed[-1][name] = self.variables[name]
                if name == word.text:
                    self.variables[name] = ""
            if earlier.intersection(re.findall(r"\$\{?(\w+)", word.text)):
                self.variables.forget([name])  # Bash expands all words before it assigns any.
            elif _ASSIGNMENT.fullmatch(word.text):
                self._assign(word)
            elif not name.isidentifier():
                self._forget_assigned([self._expand(word)])
            earlier.add(name)
            if keyword == "export" or "x" in options:
                self.variables[EXPORTED + name] = "" if "n" in options else "yes"
            if keyword == "readonly" or set(options) & set("rilu"):
                self._guarded.add(name)
            if "n" in options and keyword != "export":  # Either name now changes the other.
                raise ShellError("a variable refers to another", word.line)

    def _forget_assigned(self, arguments: list[str]) -> None:
        """Make unknown the variables that arguments name; all, if a name is itself unknown."""
        targets = re.sub(r"=\S*|(?<!\S)-\w+", "", " ".join(arguments))
        self.variables.forget(None if MARK.search(targets) else NAME.findall(targets))

    def _invoke(self, values: list[str], line: int) -> Status:
        name, *arguments = values
        text = " ".join(values)
        if name in _TESTS:
            self.variables.forget(["BASH_REMATCH"])
            return self.variables.test(arguments if name == "test" else arguments[:-1])
        if name == "false" or (name == "getopts" and not (self.variables["@"] or arguments[2:])):
            return False
        if switch := re.match(r"set (?:[-+]?\w+ )*([-+])(\w*a|\w*o allexport)", text):
            self.variables[EXPORTED] = "yes" if switch[1] == "-" else ""
        if calculation := _CALCULATION.fullmatch(text):
            target, sign, operand = calculation.groups("")
            formula = f"{target} {sign} ({operand})" if sign else operand
            self.variables[target] = self.variables.arithmetic(formula)
        elif name == "let" or name.startswith("(("):
            self.variables.arithmetic(text)
        elif name in self._functions:
            self._call(self._functions[name], arguments)
        elif assigning := _ASSIGNING.match(text):
            self._forget_assigned([assigning[1] or assigning[2], "REPLY OPTARG MAPFILE"])
        elif _REPOSITIONING.match(text):
            self.variables.forget("123456789@*#" if name == "set" or self.variables["@"] else "")
        elif name in _SUCCEEDING:
            return True
        else:
            self._effect(name, arguments, line)
        return unknown(name)

    def _effect(self, name: str, arguments: list[str], line: int) -> None:
        if name in ("return", "break", "continue"):
            if name != "return" and arguments:
                raise ShellError(f"`{name}` leaves several loops", line)
            state = dict(self.variables.values), self._conditions
            self._jumps.setdefault(name, []).append(state)
            self._is_reachable = False
        elif name == "cd":
            self.variables[FOLDER] = str(Path(self.variables.values.get(FOLDER, ""), *arguments))
        elif name == "shopt" and "lastpipe" in arguments:
            raise ShellError("pipelines may assign", line)
        elif name == "exit":
            # A certain exit before the training is a check for arguments that we were not given.
            has_trained = any(_TRAINS.search(command.value) for command, _ in self.commands)
            self._is_reachable = not (self._conditions or has_trained)
        elif name in ("source", ".") and arguments:
            self._include(arguments[0], line)
        elif name == "unset" and all(map(str.isidentifier, arguments)):
            self.variables.values |= dict.fromkeys(arguments, "")
            self.variables.removed.update(arguments)
        elif name == "unset":
            self._forget_assigned(arguments)
        else:
            self._run(name, arguments, line)

    def _run(self, name: str, arguments: list[str], line: int) -> None:
        """Follow another program, or `eval`."""
        text = " ".join([name, *arguments])
        if _WRITING.match(text):
            self.outputs.add(Path(text.split()[-1]).name)
        elif script := next((b for a, b in pairwise(arguments) if a == "-c" and "$" in b), None):
            known = dict(self.places)
            with self._subshell():
                self.follow("\n" * (line - 1) + script)
            self.places |= known
        elif name == "eval" and re.fullmatch(r"eval \w+=[^\s;&|]*", text):
            self._assign(Word(arguments[0], line))
        elif re.search(r"--|\.(ya?ml|json)\b| train ", text):
            if name == "eval":
                self.variables.forget(re.findall(r"(?<![\w-])(\w+)\+?=", text))
            # `eval` and remote shells expand their arguments once more.
            text = re.sub(r"\$\w+|\$\{[^{}]*\}", lambda each: self.variables.expand(each[0]), text)
            command = Written(text, line, self._file)
            self.commands.append((command, self._conditions))
            self.command_places[command] = dict(self.places)
            self.environments[command] = {**self.variables.values, **self.variables.fixed}
        elif _EVALUATING.match(text) or text == unknown() or self._may_be_function(name):
            names = set(NAME.findall(text))
            is_open = MARK.search(text) or names & {*self._functions, "source"} or "$" in text
            self.variables.forget(None if is_open or " . " in text else names)

    def _may_be_function(self, name: str) -> bool:
        pattern = MARK.sub("*", name)
        return bool(pattern.strip("*") and fnmatch.filter(self._functions, pattern))

    def _assign(self, word: Word) -> None:
        if not (match := _ASSIGNMENT.fullmatch(word.text)):
            return
        name, index, appends, text = match.groups()
        if is_array := text.startswith("(") and text.endswith(")"):
            elements = (
                each for each in syntax.words_of(text[1:-1], word.line) if each.text != "\n"
            )
            value = " " * bool(appends) + " ".join(map(self._expand, elements))
        else:
            value = self._expand(Word(text, word.line))
        before = self.variables.values.get(name, "") if appends else ""
        self.variables[name] = unknown() if index or name in self._guarded else before + value
        if is_array or (ARRAY + name in self.variables.values and not appends):
            self.variables[ARRAY + name] = "yes" if is_array else ""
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
        if re.search(r"^$|^dev/|\*", relative) or Path(name).name in self.outputs:
            self.variables.forget()
            if (unknown := MARK.fullmatch(name)) and unknown[1]:
                self.unnamed.append(Written(unknown[1], line, self._file))
            return
        if not (path := self.supplied.locate(Path(relative), self.path)):
            self.unread.append(Written(MARK.sub(r"$\1", name), line, self._file))
            return
        outer, self._file = self._file, relative
        self.follow(Source(path).text)
        self._file = outer
