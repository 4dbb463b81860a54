"""Expansion, arithmetic and tests of the shell, on values that may be partly unknown.

A value is text, and an array is the text of its elements, joined by spaces. What cannot be known
without running the script appears in that text as a *mark*. A mark names the variable that the user
would have to give, if there is one. There are two kinds, written here in angle brackets:

    "--tp $TP"        ->  "--tp <unset TP>"   if nothing has set TP
    "--tp $(nproc)"   ->  "--tp <unknown>"

They differ in tests for emptiness: an unset variable counts as empty, so that `${TP:-4}` gives 4,
whereas the test of an unknown value has an unknown result.
"""

import ast
import glob
import operator
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from fnmatch import fnmatchcase

from planner.formats.frameworks.shell.words import PLACEHOLDER, ShellError, end_of, words_of

Status = bool | str
"""Whether a command succeeds, or the marks on which that depends."""

# A mark is its kind, a name that may be empty, and `_END`. These are private-use characters.
_UNSET, _UNKNOWN, _END = "\ue000", "\ue001", "\ue002"
UNKNOWN_PART = re.compile(rf"[{_UNSET}{_UNKNOWN}](\w*){_END}")
LONGEST_VALUE = 200_000
"""Limit on the characters of a value, which a script could otherwise double again and again."""

# Other state of the shell is stored among the variables, so that branches copy and merge it too.
# After `export TP=4`, the values are {"TP": "4", "<exported>TP": "yes"}.
ARRAY = "<array>"
EXPORTED = "<exported>"
EXPORTS_ALL = EXPORTED  # Without a name, the key records `set -a`.
WORKING_DIRECTORY = "<folder>"
_ANY = "<any>"
"""Is present once a statement may have assigned any variable."""

NAME = re.compile(r"\b[A-Za-z_]\w*")
"""The name of a variable, such as `TP` in `2 * TP`."""
_SIDE_EFFECT = re.compile(r"(?<![=!<>])=(?!=)|<<=|>>=|\+\+|--")
"""An arithmetic operator that assigns, as in `N = 4`, `N += 1` or `N++`, but not `N <= 4`."""
_NAME_OUTSIDE_MARK = re.compile(rf"\b[A-Za-z_]\w*\b(?!{_END})")
"""The name of a variable, unless it is the name within a mark."""
_VARIABLE = re.compile(r"\$([A-Za-z_]\w*|[\d@*#?])")
"""A variable without braces, such as `$TP`, `$1` or `$@`."""
_PARAMETER = re.compile(r"(\w+|[@*#])(?:\[[@*]\])?(?:(:?)([-=+?])(.*))?", re.DOTALL)
"""The inside of `${name}`, `${name[@]}` or `${name:-word}`: name, colon, action and word."""

# By the names of Python's syntax nodes. Unlike Python, Bash rounds a quotient towards zero.
_OPERATIONS: dict[str, Callable[[int, int], int]] = {
    "Add": operator.add,
    "Sub": operator.sub,
    "Mult": operator.mul,
    "Div": lambda left, right: int(left / right),
    "Mod": lambda left, right: left - right * int(left / right),
    "Pow": lambda left, right: int(float(left) ** right),
}


def unknown(*values: str) -> str:
    """Return an unknown value that depends on `values`, and thus has the names of their marks."""
    names = dict.fromkeys(UNKNOWN_PART.findall("".join(values))) or [""]
    return "".join(f"{_UNKNOWN}{name}{_END}" for name in names)


def merged(first: str, second: str, cause: str) -> str:
    """Return a value that is `first` or `second`, depending on the marks in `cause`.

    Both are read as lists of options. An option that both have stays known, and every word of the
    others is marked. Thus `--a 1 --b 2` and `--a 1` give `--a 1 --b<unknown> 2<unknown>`.
    """
    if first == second:
        return first

    first_options = _options(first)
    second_options = _options(second)
    common = set(first_options) & set(second_options)
    only_in_second = [option for option in second_options if option not in common]

    words = []
    for option in first_options + only_in_second:
        for word in option.split():
            if option in common:
                words.append(word)
            else:
                words.append(UNKNOWN_PART.sub("", word) + unknown(cause, word))
    return " ".join(words)


def _options(value: str) -> list[str]:
    """Split a value before each `--`, so that an option stays together with its arguments."""
    return re.split(r" (?=--)", " ".join(value.split()))


def _is_non_empty(value: str) -> Status:
    """Return whether a value is not empty; a variable that nothing sets is empty."""
    if _UNKNOWN in value:
        return unknown(value)
    return bool(UNKNOWN_PART.sub("", value))


def _counts_as_set(value: str, *, has_colon: bool) -> Status:
    """Return whether a variable is set for `${name-word}`, or with a colon for `${name:-word}`."""
    if value == "":  # The script has assigned an empty value, since an unset variable has a mark.
        return not has_colon
    return _is_non_empty(value)


class Variables:
    """The variables of a script; `fixed` ones keep their value whatever it assigns."""

    def __init__(self, values: Mapping[str, str], fixed: Mapping[str, str]) -> None:
        self.values = dict(values)
        self.fixed = fixed
        self.used: set[str] = set()
        """The names that have been read."""
        self.removed: set[str] = set()
        """The names given to `unset`, which stores an empty value instead of deleting them."""

    def __getitem__(self, name: str) -> str:
        self.used.add(name)
        if name in self.fixed:
            return self.fixed[name]
        if name in self.values:
            return self.values[name]

        may_be_assigned = _ANY in self.values and name.isidentifier()
        kind = _UNKNOWN if may_be_assigned else _UNSET
        return f"{kind}{name}{_END}"

    def __setitem__(self, name: str, value: str) -> None:
        # A value that is just a mark, without a variable's name, is named after this variable.
        # After `TP=$3` or `TP=$(nproc)`, the user is thus asked for `TP`.
        mark = UNKNOWN_PART.fullmatch(value)
        if mark and not mark[1].isidentifier():
            kind = value[0]
            value = f"{kind}{name}{_END}"

        self.values[name] = value
        if self.values.get(EXPORTS_ALL):
            self.values[EXPORTED + name] = "yes"

    def make_all_unknown(self) -> None:
        """Make all variables unknown, including those that nothing has set."""
        self.make_unknown([_ANY, *filter(str.isidentifier, self.values)])

    def make_unknown(self, names: Iterable[str]) -> None:
        """Make unknown the values of variables, and whether they are exported."""
        for name in names:
            self[name] = unknown()
            self.values[EXPORTED + name] = unknown()

    def expand(self, text: str, *, is_quoted: bool = False, is_pattern: bool = False) -> str:
        """Return a word with its substitutions made and its quotes removed.

        `is_quoted` says that the text stands within double quotes. With `is_pattern`, the result is
        a glob pattern, in which the quoted parts match only themselves.
        """
        # Published scripts leave values to their users, as in `DATA=<path to data>`.
        text = PLACEHOLDER.sub(unknown(), text)
        value = ""
        at = 0
        while at < len(text):
            if variable := _VARIABLE.match(text, at):
                end = variable.end()
                expansion = self._expand_parameter(variable[1])
            else:
                # Take one piece: a character, or a whole quotation or substitution.
                end = end_of(text, at, is_quoted=is_quoted)
                expansion = self._expand_piece(text[at:end])
            if is_pattern and text[at] in "'\"\\":
                expansion = glob.escape(expansion)

            value += expansion
            at = end
            if len(value) > LONGEST_VALUE:
                raise ShellError(f"a value has over {LONGEST_VALUE:,} characters", None)
        return value

    def _expand_piece(self, piece: str) -> str:
        """Return the value of one character, escape sequence, quotation or substitution."""
        if piece == "\\\n":
            return ""
        if len(piece) == 1 or piece[0] == "\\":
            return piece[-1]

        inner = piece.removeprefix("$")[1:-1]
        if piece[0] == "'":
            return inner
        if piece[0] == '"':
            return self.expand(inner, is_quoted=True)
        if piece[0] == "(":  # The elements of an array, or a bracket within a formula.
            return f"({self.expand(inner, is_quoted=True)})"
        if piece.startswith("${"):
            return self._expand_parameter(inner)
        if piece.startswith(("$((", "$[")):
            return self.arithmetic(self.expand(inner))

        # This is a command substitution. Its output is unknown, unless it is a calculation.
        words = [self.expand(word.text) for word in words_of(inner) if word.text != "("]
        match words:
            case ["expr", *terms] | ["echo", *terms, "|", "bc"]:
                return self.arithmetic(" ".join(terms))
        return unknown() if words else ""

    def _expand_parameter(self, text: str) -> str:
        """Return the value of `${text}`; forms that `_PARAMETER` does not match are unknown."""
        match = _PARAMETER.fullmatch(text)
        if not match:
            index = "".join(re.findall(r"\[(.*)\]", text))
            self.arithmetic(index)  # It may assign, as in `${A[N=4]}`.
            return unknown()
        name, colon, action, word = match.groups()
        value = self[name]

        # `$array` is the first element. An element may contain spaces, so its end is unknown.
        has_several_elements = self.values.get(ARRAY + name) and " " in value
        if has_several_elements and not text.startswith(f"{name}["):
            return unknown()
        if action in (None, "?"):  # `${name:?word}` only adds an error for an unset variable.
            return value

        # Without a colon, empty and unset differ, but `unset` is stored as an empty value.
        may_be_empty_or_unset = not value and name in self.removed
        if may_be_empty_or_unset and not colon:
            return unknown()
        is_set = _counts_as_set(value, has_colon=bool(colon))

        # `${name:+word}` gives the word if the variable is set.
        if action == "+":
            if isinstance(is_set, str):  # It is unknown, so either result is possible.
                return merged(self.expand(word), "", cause=is_set)
            return self.expand(word) if is_set else ""

        # `${name:-word}` gives the word if it is not set, and `${name:=word}` also assigns it.
        # If `is_set` is unknown, the value already has marks, and stays as it is.
        if is_set is False:
            value = self.expand(word)
        if action == "=":
            self[name] = value
        return value

    def arithmetic(self, text: str) -> str:
        """Return the value of an expanded integer expression; unknown if it cannot be computed."""
        self._forget_assigned_in(text)
        substituted = _NAME_OUTSIDE_MARK.sub(lambda name: f"({self[name[0]]})", text)
        try:
            # A remaining mark is a syntax error, so it makes the result unknown.
            return str(_integer(ast.parse(" ".join(substituted.split()), mode="eval").body))
        except (SyntaxError, ValueError, KeyError, ArithmeticError, MemoryError):
            return unknown(substituted)

    def _forget_assigned_in(self, expression: str) -> None:
        """Make unknown the variables of an expression that assigns, such as `N += 1`."""
        # Bash evaluates the value of each variable as an expression too, which may also assign.
        values = [self[name] for name in NAME.findall(expression)]
        for formula in [expression, *values]:
            if _SIDE_EFFECT.search(formula):
                self.make_unknown(NAME.findall(formula))

    def test(self, words: Sequence[str]) -> Status:
        """Return the status of `[ words ]` in three-valued logic."""
        if "(" in words:
            return unknown(*words)

        # OR binds less tightly than AND, so the test is split there first.
        if at := _operator_index(words, "||", "-o"):
            return _either(self.test(words[:at]), self.test(words[at + 1 :]))
        if at := _operator_index(words, "&&", "-a"):
            return _both(self.test(words[:at]), self.test(words[at + 1 :]))

        match words:
            # `-z value` negates `[ value ]`, which tests that the value is not empty.
            case ["!" | "-z", *rest]:
                status = self.test(rest)
                return status if isinstance(status, str) else not status
            case [value] | ["-n", value]:
                return _is_non_empty(value)
            case [value, "=" | "==" | "!=" as sign, ""]:
                return self.test(["-n" if sign == "!=" else "-z", value])
            case [left, "=" | "==" | "!=" as sign, right] if not UNKNOWN_PART.search(left + right):
                is_match = fnmatchcase(left, right)
                return not is_match if sign == "!=" else is_match
            case [left, "-eq" | "-ne" | "-lt" | "-le" | "-gt" | "-ge" as sign, right]:
                difference = self.arithmetic(f"({left}) - ({right})")
                if UNKNOWN_PART.search(difference):
                    return difference
                compare = getattr(operator, sign.removeprefix("-"))
                return bool(compare(int(difference), 0))
        return unknown(*words)


def _operator_index(words: Sequence[str], *signs: str) -> int | None:
    """Return the index of the first of `signs` in `words`, if it has a left operand."""
    at = next((at for at, word in enumerate(words) if word in signs), None)
    return None if at == 0 else at


def _either(*sides: Status) -> Status:
    """Return the three-valued OR: true if a side is true, else unknown if a side is unknown."""
    if True in sides:
        return True
    marks = "".join(side for side in sides if isinstance(side, str))
    return marks or False


def _both(*sides: Status) -> Status:
    """Return the three-valued AND: false if a side is false, else unknown if a side is unknown."""
    if False in sides:
        return False
    marks = "".join(side for side in sides if isinstance(side, str))
    return marks or True


def _integer(node: ast.expr) -> int:
    """Evaluate a formula of integer constants, and raise an error for anything else."""
    match node:
        case ast.Constant(int(value)):
            return value
        case ast.UnaryOp(ast.USub(), operand):
            return -_integer(operand)
        case ast.BinOp(left, sign, right):
            return int(_OPERATIONS[type(sign).__name__](_integer(left), _integer(right)))
    raise ValueError(node)
