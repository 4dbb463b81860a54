"""Follows the assignments and declarations of a shell script, with the scopes of its functions.

    TP=2;  ARGS+=" --bf16";  LAYERS=(8 8);  export NCCL_DEBUG=INFO;  local size=$1

Values are text. A part that cannot be known without running the script is a *mark* (`MARK`), which
`unknown()` creates. `variables.forget` makes the given variables unknown, or by default all.

Two properties of a variable are stored as variables themselves, under the keys `EXPORTED + name`
and `ARRAY + name`. Each is "yes" if it holds, and empty if it does not.
"""

import re
from collections.abc import Mapping

from planner.formats.frameworks.configuration import Written
from planner.formats.frameworks.shell.values import ARRAY, EXPORTED, MARK, NAME, Variables, unknown
from planner.formats.frameworks.shell.words import ShellError, Word, words_of

ASSIGNMENT = re.compile(r"([A-Za-z_]\w*)(\[.*?\])?(\+?)=(.*)", re.DOTALL)
"""`name[index]+=value`, where the index and the plus are optional."""


class Assignments:
    """Applies assignments to `variables`, and records the line of each."""

    def __init__(self, variables: Variables) -> None:
        self.variables = variables
        self.places: dict[str, Written] = {}
        """Where each option and variable was last written, with `_` for `-` in its name."""
        self.file: str | None = None
        """The included file that is being followed; `None` in the script itself."""
        self._with_attributes: set[str] = set()
        """Variables with attributes, such as read-only, that change what an assignment does."""
        self._shadowed: list[dict[str, str]] = [{}]
        """For the script and then each active function call, the values that its locals hide."""

    def enter_function(self, parameters: dict[str, str]) -> None:
        """Open the scope of a function call, with its positional parameters as locals."""
        self._shadowed.append({name: self.variables[name] for name in parameters})
        self.variables.values |= parameters

    def leave_function(self) -> None:
        """Restore the values that the locals of the innermost call have hidden."""
        self.variables.values |= self._shadowed.pop()

    def declare(self, keyword: str, words: list[Word]) -> None:
        """Follow `export`, `local`, `declare`, `readonly` or `typeset` with these arguments."""
        options = "".join(word.text for word in words if word.text.startswith("-"))
        is_in_function = len(self._shadowed) > 1
        is_global = keyword in ("export", "readonly") or "g" in options

        earlier_names: set[str] = set()
        for word in words:
            name = word.text.partition("=")[0]
            if is_in_function and not is_global and name not in self._shadowed[-1]:
                self._shadowed[-1][name] = self.variables[name]
                if name == word.text:  # `local NAME` without a value starts empty.
                    self.variables[name] = ""

            if earlier_names.intersection(re.findall(r"\$\{?(\w+)", word.text)):
                # In `export A=1 B=$A`, Bash gives B the old value of A, which is already lost here.
                self.variables.forget([name])
            elif ASSIGNMENT.fullmatch(word.text):
                self.assign(word)
            elif not name.isidentifier():  # As in `export $(cat job.env)`.
                self.forget_assigned([self.expand(word)])
            earlier_names.add(name)

            # `-x` exports, and `export -n` undoes that. Elsewhere, `-n` declares a reference.
            if keyword == "export" or "x" in options:
                self.variables[EXPORTED + name] = "" if "n" in options else "yes"
            if "n" in options and keyword != "export":
                raise ShellError("a variable refers to another", word.line)

            # The options stand for read-only, integer, lower case and upper case.
            if keyword == "readonly" or set(options) & set("rilu"):
                self._with_attributes.add(name)

    def forget_assigned(self, arguments: list[str]) -> None:
        """Make unknown the variables that arguments name; all, if a name is itself unknown."""
        without_values_and_options = re.sub(r"=\S*|(?<!\S)-\w+", "", " ".join(arguments))
        if MARK.search(without_values_and_options):
            self.variables.forget()
        else:
            self.variables.forget(NAME.findall(without_values_and_options))

    def assign(self, word: Word) -> None:
        """Follow `name=value`, `name+=value` or `name=(elements)`."""
        match = ASSIGNMENT.fullmatch(word.text)
        if not match:
            return
        name, index, appends, text = match.groups()

        is_array = text.startswith("(") and text.endswith(")")
        if is_array:
            elements = words_of(text[1:-1], word.line)
            value = " ".join(self.expand(element) for element in elements if element.text != "\n")
            if appends:
                value = " " + value
        else:
            value = self.expand(Word(text, word.line))

        # Single elements of an array are not tracked, nor is the effect of attributes.
        if index or name in self._with_attributes:
            self.variables[name] = unknown()
        elif appends:
            self.variables[name] = self.variables.values.get(name, "") + value
        else:
            self.variables[name] = value

        if is_array:
            self.variables[ARRAY + name] = "yes"
        elif ARRAY + name in self.variables.values and not appends:
            self.variables[ARRAY + name] = ""
        self.places[name] = Written(value, word.line, self.file)

    def expand(self, word: Word) -> str:
        """Return the value of a word, and record the line of each `--option` in it."""
        for line, text in enumerate(word.text.split("\n"), word.line):
            for option in re.findall(r"--[\w-]+", text):
                self.places[option.replace("-", "_")] = Written("", line, self.file)

        if word.text == "(":  # On its own this is an operator, with nothing to expand.
            return word.text
        return self.variables.expand(word.text)


def initial_variables(definitions: Mapping[str, str], environment: Mapping[str, str]) -> Variables:
    """Return the variables at the start of a script, given the user's definitions."""
    arguments = {name: definitions[name] for name in sorted(definitions) if name.isdecimal()}
    fixed = {name: value for name, value in definitions.items() if name not in arguments}

    values = dict.fromkeys("@*", " ".join(arguments.values()))
    values["#"] = str(len(arguments))
    values |= dict.fromkeys(("HOME", "PWD", "USER", "HOSTNAME", "RANDOM"), unknown())
    values |= {EXPORTED + name: "yes" for name in fixed}
    return Variables({**values, **arguments, **environment}, fixed)
