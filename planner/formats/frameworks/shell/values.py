"""Expansion, arithmetic and tests of the shell, on values that may be partly unknown.

A value is text, and an array is the text of its elements. What cannot be known without running the
script is a mark in that text, which names the variable that would settle it.
"""

import ast
import glob
import operator
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from fnmatch import fnmatchcase

from planner.formats.frameworks.shell.syntax import PLACEHOLDER, ShellError, end_of, words_of

Status = bool | str
"""Whether a command succeeds, or the marks on which that depends."""

_UNSET, _UNKNOWN, _END = "\ue000", "\ue001", "\ue002"  # Private-use characters.
MARK = re.compile(rf"[{_UNSET}{_UNKNOWN}](\w*){_END}")
LONGEST_VALUE = 200_000

NAME = re.compile(r"\b[A-Za-z_]\w*")
_ANY = "<any>"
"""A key among the variables once a statement may have assigned any of them."""
ARRAY, EXPORTED, FOLDER = "<array>", "<exported>", "<folder>"
"""Further keys, so that they follow branches and subshells; the first two precede a name."""
_SIDE_EFFECT = re.compile(r"(?<![=!<>])=(?!=)|<<=|>>=|\+\+|--")
_VARIABLE = re.compile(r"\$([A-Za-z_]\w*|[\d@*#?])")
_PARAMETER = re.compile(r"(\w+|[@*#])(?:\[[@*]\])?(?:(:?)([-=+?])(.*))?", re.DOTALL)
_OPERATIONS: dict[str, Callable[[int, int], int]] = {
    "Add": operator.add,
    "Sub": operator.sub,
    "Mult": operator.mul,
    "Div": lambda left, right: int(left / right),
    "Mod": lambda left, right: left - right * int(left / right),
    "Pow": lambda left, right: int(float(left) ** right),
}


def unknown(*values: str) -> str:
    """Return the marks of something that is computed from these values."""
    names = dict.fromkeys(MARK.findall("".join(values))) or [""]
    return "".join(f"{_UNKNOWN}{name}{_END}" for name in names)


def merged(first: str, second: str, cause: str) -> str:
    """Return a value that is one of two: the options that only one of them has are marked."""
    if first == second:
        return first
    ours, theirs = (re.split(r" (?=--)", " ".join(each.split())) for each in (first, second))
    common = set(ours) & set(theirs)
    return " ".join(
        word if option in common else MARK.sub("", word) + unknown(cause, word)
        for option in (*ours, *(each for each in theirs if each not in common))
        for word in option.split()
    )


def _is_filled(value: str) -> Status:
    """Return whether a value is not empty; a variable that nothing sets is empty."""
    return unknown(value) if _UNKNOWN in value else bool(MARK.sub("", value))


class Variables:
    """The variables of a script; `fixed` ones keep their value whatever it assigns."""

    def __init__(self, values: Mapping[str, str], fixed: Mapping[str, str]) -> None:
        self.values, self.fixed = dict(values), fixed
        self.used: set[str] = set()
        self.removed: set[str] = set()
        """Those whose empty value may stand for none."""

    def __getitem__(self, name: str) -> str:
        self.used.add(name)
        kind = _UNKNOWN if _ANY in self.values and name.isidentifier() else _UNSET
        return self.fixed.get(name, self.values.get(name, f"{kind}{name}{_END}"))

    def __setitem__(self, name: str, value: str) -> None:
        mark = MARK.fullmatch(value)
        if mark and not mark[1].isidentifier():  # After `TP=$3`, ask for `TP`.
            value = f"{value[0]}{name}{_END}"
        self.values[name] = value
        if self.values.get(EXPORTED):  # After `set -a`.
            self.values[EXPORTED + name] = "yes"

    def forget(self, names: Iterable[str] | None = None) -> None:
        """Make variables unknown; by default all, including those that nothing has set."""
        for name in [_ANY, *filter(str.isidentifier, self.values)] if names is None else names:
            self[name] = self.values[EXPORTED + name] = unknown()

    def expand(self, text: str, *, is_quoted: bool = False, is_pattern: bool = False) -> str:
        """Return a word with its substitutions made and its quotes removed."""
        text = PLACEHOLDER.sub(unknown(), text)
        value, at = "", 0
        while at < len(text):
            variable = _VARIABLE.match(text, at)
            end = variable.end() if variable else end_of(text, at, is_quoted=is_quoted)
            part = self._parameter(variable[1]) if variable else self._part(text[at:end])
            value += glob.escape(part) if is_pattern and text[at] in "'\"\\" else part
            at = end
            if len(value) > LONGEST_VALUE:
                raise ShellError(f"a value has over {LONGEST_VALUE:,} characters", None)
        return value

    def _part(self, part: str) -> str:
        if len(part) == 1 or part[0] == "\\":
            return "" if part == "\\\n" else part[-1]
        inner = part.removeprefix("$")[1:-1]
        if part[0] in "'\"(":
            value = inner if part[0] == "'" else self.expand(inner, is_quoted=True)
            return f"({value})" if part[0] == "(" else value
        if part.startswith("${"):
            return self._parameter(inner)
        if part.startswith(("$((", "$[")):
            return self.arithmetic(self.expand(inner))
        words = [self.expand(x.text) for x in words_of(inner) if x.text != "("]
        match words:  # Of command substitutions, only calculations are followed.
            case ["expr", *terms] | ["echo", *terms, "|", "bc"]:
                return self.arithmetic(" ".join(terms))
        return unknown() if words else ""

    def _parameter(self, text: str) -> str:
        if not (match := _PARAMETER.fullmatch(text)):
            self.arithmetic("".join(re.findall(r"\[(.*)\]", text)))  # An index may assign.
            return unknown()
        name, colon, action, alternative = match.groups()
        value = self[name]
        if self.values.get(ARRAY + name) and " " in value and not text.startswith(f"{name}["):
            return unknown()  # This is the first element, whose end is not recorded.
        if action in (None, "?"):
            return value
        if not (value or colon) and name in self.removed:
            return unknown()
        is_set = _is_filled(value) if value else not colon
        if action == "+":
            added = self.expand(alternative) if is_set else ""
            return merged(added, "", is_set) if isinstance(is_set, str) else added
        value = value if is_set else self.expand(alternative)
        if action == "=":
            self[name] = value
        return value

    def arithmetic(self, text: str) -> str:
        """Return the value of an expanded integer expression."""
        for formula in (text, *(self[name] for name in NAME.findall(text))):
            self.forget(NAME.findall(formula) if _SIDE_EFFECT.search(formula) else ())
        text = re.sub(rf"\b[A-Za-z_]\w*\b(?!{_END})", lambda name: f"({self[name[0]]})", text)
        try:
            return str(_integer(ast.parse(" ".join(text.split()), mode="eval").body))
        except (SyntaxError, ValueError, KeyError, ArithmeticError, MemoryError):
            return unknown(text)

    def test(self, words: Sequence[str]) -> Status:
        """Return the status of `[ words ]` in three-valued logic."""
        if "(" in words:
            return unknown(*words)
        for connectives, decisive in ((("||", "-o"), True), (("&&", "-a"), False)):
            if at := next((at for at, word in enumerate(words) if word in connectives), 0):
                sides = self.test(words[:at]), self.test(words[at + 1 :])
                undecided = "".join(side for side in sides if isinstance(side, str))
                return decisive if decisive in sides else undecided or not decisive
        status: Status = unknown(*words)
        match words:
            case ["!" | "-z", *rest]:
                status = self.test(rest)
                status = status if isinstance(status, str) else not status
            case [value] | ["-n", value]:
                status = _is_filled(value)
            case [value, "=" | "==" | "!=" as sign, ""]:
                status = self.test(["-n" if sign == "!=" else "-z", value])
            case [left, "=" | "==" | "!=" as sign, right] if not MARK.search(left + right):
                status = fnmatchcase(left, right) == (sign != "!=")
            case [left, "-eq" | "-ne" | "-lt" | "-le" | "-gt" | "-ge" as sign, right]:
                value = self.arithmetic(f"({left}) - ({right})")
                status = value if MARK.search(value) else getattr(operator, sign[1:])(int(value), 0)
        return status


def _integer(node: ast.expr) -> int:
    match node:
        case ast.Constant(int(value)):
            return value
        case ast.UnaryOp(ast.USub(), operand):
            return -_integer(operand)
        case ast.BinOp(left, sign, right):
            return int(_OPERATIONS[type(sign).__name__](_integer(left), _integer(right)))
    raise ValueError(node)
