"""Reads the Hugging Face Trainer command of a shell script as settings, named as in a YAML file.

    CUDA_VISIBLE_DEVICES=0,1 torchrun --nnodes 1 sft.py --per_device_train_batch_size 4 --bf16

Here the *launcher* is all before `sft.py`, the *entry* is `sft.py`, and the *arguments* follow it.
They give `nproc_per_node: 2`, `nnodes: 1`, `per_device_train_batch_size: 4` and `bf16: true`.
`commands.toml` lists the variables and the arguments of launchers that stand for a setting.

The script is interpreted, but never run. In a value such as `$HOME/model`, `UNKNOWN_PART` matches
the *mark* that stands for `$HOME`, and its group 1 is `HOME`.
"""

import re
import tomllib
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from planner.formats.frameworks.configuration import Supplied, Written
from planner.formats.frameworks.huggingface.signature import COMMAND
from planner.formats.frameworks.launcher import PYTHON, may_hide_counts, recognised
from planner.formats.frameworks.named_values import NamedValues
from planner.formats.frameworks.shell.interpreter import Shell
from planner.formats.frameworks.shell.script import NO_COMMAND, TRACE, WITHOUT_FILE, follow_script
from planner.formats.frameworks.shell.values import (
    EXPORTED,
    UNKNOWN_PART,
    WORKING_DIRECTORY,
    merged,
)
from planner.formats.source import Source, whole

COMMANDS = tomllib.loads(Path(__file__).with_name("commands.toml").read_text(encoding="utf-8"))
_MEMORY_AND_TIME: Final = ("memory", "time")
CONFIG = "config"
"""The setting that names the command's YAML or JSON file."""
_CONFIG_FLAG = re.compile(r"--(\w+_)?(config|cfg|yaml)(.file|.path)?")
"""Matches the flags of that setting, such as `--config_file`."""
_NOT_RUN = re.compile(r"\s*(--|\++ (echo|eval|\w+='))")
"""Matches a stray continuation line (`--lr 2`), and a line of a `set -x` trace that only quotes a
command (`+ echo torchrun ...`)."""
_COMMAND_END = re.compile(r"(?: [\d&]?>| \|+ | &|; )(?!.*--)")
"""Matches the start of ` 2> log`, ` | tee log`, ` &` or `; ls`, if no further flag follows."""


class Command(NamedValues):
    """One training command, whose settings are in `written`; unknown values keep their marks.

    Attributes
    ----------
    expanded
        The command as the script runs it: its text (`value`), line and file.
    entry, name
        The file or subcommand that trains, such as `src/sft.py`, and its last part.
    flag_of
        How the script writes each setting: `--name`, `name=` or `VARIABLE`.
    folder
        The known end of the path to which the script has changed with `cd`.
    has_launcher
        Whether a launcher such as torchrun or deepspeed starts it. `accelerate launch` does not
        count, since it can take settings from a default file that the command does not name.
    is_one_process
        Whether nothing starts a process for each GPU.
    kind, words
        The launcher, as in `Launcher`.
    has_unknown_counts, may_hide_counts
        Whether it gives a count of processes whose value is unknown, and whether it may get one
        that it does not show.
    has_unknown_devices
        Whether it has a list of visible GPUs that cannot be read.
    """

    def __init__(self, shell: Shell, command: Written) -> None:
        super().__init__(shell.path)
        self.shell = shell
        self.expanded = command
        self.flag_of: dict[str, str] = {}

        launcher, self.entry, arguments = _split_command(command.value)
        self.name = Path(UNKNOWN_PART.sub("", self.entry)).name
        self.folder = _known_end(shell.variables_at[command].get(WORKING_DIRECTORY, ""))

        # A later source replaces the settings of an earlier one.
        self._read_variables(launcher)
        self._read_launcher_options(launcher)
        self._read_arguments(arguments)

        start = command._replace(value=launcher + self.entry)
        self.kind, self.words = recognised(start, arguments)
        self.has_launcher = bool(re.search(COMMANDS["launcher"], launcher + self.entry))
        self.is_one_process = self._starts_one_process()

        # ms-swift sees this variable only if it is exported. `shell.places` lists all assignments.
        if self.is_one_process and self._is_swift and "NPROC_PER_NODE" in shell.places:
            self.premise("`NPROC_PER_NODE` has no effect without `export`")

        self.has_unknown_devices = self._drop_unknown_devices()
        self.has_unknown_counts = self._drop_unknown_counts()
        self.may_hide_counts = may_hide_counts(launcher, shell.variables_at[command])

    def shown(self, name: str) -> str:
        """Return a setting for a message."""
        return f"`{self.flag_of.get(name, name)}`"

    def stage(self) -> str | None:
        """Return the stage of training, such as `sft` or `dpo`, if the entry's name shows it."""
        for pattern, stage in COMMANDS["stages"].items():
            # The pattern must match a whole word, such as `sft` in `run_sft.py`.
            if word := re.search(rf"(?<![a-z])({pattern})(?![a-z])", self.name.lower()):
                return word.expand(stage)
        return None

    @property
    def _is_swift(self) -> bool:
        return "swift " in self.entry

    def _read_variables(self, launcher: str) -> None:
        """Add the settings in exported variables, and in assignments in front of the command."""
        state = self.shell.variables_at[self.expanded]
        variables = {name: value for name, value in state.items() if state.get(EXPORTED + name)}
        variables |= dict(re.findall(r"(\w+)=(\S+)", launcher))  # As in `A=1 torchrun`.
        for name, value in variables.items():
            setting = _setting_for(name, "variables")
            if value and setting:
                self.shell.variables.used.add(name)  # So `--define` may name this variable.
                self._store_setting(setting, name, value)

    def _read_launcher_options(self, launcher: str) -> None:
        for flag, value in self._options(launcher, is_launcher=True):
            # The table gives a setting's name, or `name=value` for a switch such as `--use_fsdp`.
            translation = _setting_for(_name_of(flag), "launcher_arguments")
            setting, _, implied_value = translation.partition("=")
            first_word = value.partition(" ")[0]
            keeps_visible_devices = setting == "include" and first_word == "all"
            if setting and not keeps_visible_devices:
                self._store_setting(setting, flag, implied_value or first_word)

    def _read_arguments(self, arguments: str) -> None:
        has_batch_flag = "--per" in arguments  # As in `--per_device_train_batch_size`.
        for flag, value in self._options(arguments):
            name = _name_of(flag)
            if not flag:
                self._read_positional(value, has_batch_flag=has_batch_flag)
            elif _is_config_flag(flag):
                self._store_setting(CONFIG, flag, value)
            elif name.startswith("no_") and value == "true":
                self._store_setting(name.removeprefix("no_"), flag, "false")
            else:
                self._store_setting(name, flag, value)

    def _read_positional(self, value: str, *, has_batch_flag: bool) -> None:
        """Take a positional argument for the file of settings, as in `train.py job.yaml`."""
        # A command that gives its batch size by a flag may have no such file, so the name decides.
        if has_batch_flag and not re.search(r"\.(ya?ml|json)", value):
            text = "the first argument is not read"
            self.remark("unresolved", text, self.expanded, affects=_MEMORY_AND_TIME)
        else:
            self._store_setting(CONFIG, "", value)

    def _starts_one_process(self) -> bool:
        if self.has_launcher:
            return False
        if self._is_swift:  # ms-swift starts torchrun itself, if it is given a count.
            return "nproc_per_node" not in self.written and "nnodes" not in self.written
        return self.kind is PYTHON

    def _drop_unknown_devices(self) -> bool:
        """Drop the list of visible GPUs if it cannot be read; return whether it was dropped."""
        # The setting `include` is CUDA_VISIBLE_DEVICES, such as `0,1`, or DeepSpeed's `--include`,
        # such as `host1:0,1@host2:0,1`. Only a list for one node is kept.
        devices = self.written.get("include")
        if devices is None or re.fullmatch(r"([^@]*:)?\d+(,\d+)*", devices.value):
            return False
        del self.written["include"]
        return True

    def _drop_unknown_counts(self) -> bool:
        """Drop what decides the processes if it is unknown; return whether a count is."""
        counts = self.written.keys() & {"nproc_per_node", "nnodes", "num_processes"}
        unknown = {name for name in counts if not self.written[name].value.isdecimal()}
        if not unknown:
            return False

        factors = counts - {"num_processes"}  # A known total still gives the number of GPUs.
        for name in unknown | factors:
            del self.written[name]
        return True

    def _store_setting(self, name: str, flag: str, value: str) -> None:
        """Record a setting at the line that last wrote its flag, or else at the command."""
        flag_places = self.shell.places_at[self.expanded]
        place = flag_places.get(flag.replace("-", "_"), self.expanded)
        self.written[name] = place._replace(value=value)
        self.flag_of[name] = flag

    def _options(self, text: str, *, is_launcher: bool = False) -> Iterator[tuple[str, str]]:
        """Yield each flag with its value, which is `true` for a flag without one.

        `a.yaml --lr=2 --bf16` gives ("", "a.yaml"), ("--lr", "2") and ("--bf16", "true").
        """
        for option in _split_options(text):
            flag, words = _flag_and_words(option)

            # In `--lr 2 $EXTRA`, the unknown `$EXTRA` is taken for further arguments.
            trailing_marks = [mark for word in words[1:] if (mark := UNKNOWN_PART.fullmatch(word))]
            for mark in trailing_marks:
                words.remove(mark[0])
                if not is_launcher:
                    message = f"${mark[1] or '(...)'} may hold further arguments"
                    self.remark("unresolved", message, self.expanded, affects=_MEMORY_AND_TIME)

            value = " ".join(words) or "true"
            value = value.strip("'\"") or "null"  # The value may still be quoted, as in `''`.

            # A mark on the flag means that the option may be absent, so its value is unknown too.
            flag_marks = "".join(match[0] for match in UNKNOWN_PART.finditer(flag))
            yield UNKNOWN_PART.sub("", flag), value + flag_marks


class _Candidate(NamedTuple):
    """A training command that the script may run."""

    command: Command
    conditions: str
    """The marks of the unknown conditions under which it runs; empty if it always runs."""


def training_command(source: Source, supplied: Supplied, reader: NamedValues) -> Command:
    """Return the first training command, or the one that `--define command=N` selects.

    `supplied.values` holds the user's definitions. All remarks are added to `reader`.
    Raises `InputError`.
    """
    shell = follow_script(source, supplied, reader)
    candidates = _training_commands(shell)
    _remark_on_missing_backslashes(shell, reader)
    if not candidates:
        message = reader.explained(NO_COMMAND)
        fix = f"Give the script that starts the training, {TRACE}. {WITHOUT_FILE}"
        source.stop("import-syntax", message, fix)

    count = len(candidates)
    number = whole(supplied.values.get("command", "1")) or 0
    if not 1 <= number <= count:
        fix = f"Give `--define command=N`, from 1 to {count}."
        source.stop("import-unresolved", "the script has no such training command", fix)
    command, conditions = candidates[number - 1]

    if count > 1 and "command" not in supplied.values:
        text = f"this is the first of {count} training commands; `--define command=2` is next"
        reader.premise(text, "in its first command")
        if conditions:
            _merge_alternatives(command, conditions, candidates[1:])

    reader.remarks += command.remarks
    return command


def _merge_alternatives(command: Command, conditions: str, later: list[_Candidate]) -> None:
    """Make unknown the settings of `command` in which a later command differs.

    `command` runs only under the unknown `conditions`, so a later one may run in its place.
    """
    for other in (candidate.command for candidate in later):
        # A later round of the same loop has the same line and flags, and is no alternative.
        is_same_loop = (
            other.expanded.line == command.expanded.line and other.flag_of == command.flag_of
        )
        if not is_same_loop:
            command.written = _merged_settings(command.written, other.written, conditions)


def _training_commands(shell: Shell) -> list[_Candidate]:
    """Return the distinct commands that train, and not those that merge or evaluate a model."""
    candidates = []
    for invocation in dict.fromkeys(shell.invocations):
        text = invocation.command.value
        # `COMMAND` matches what is typical of training, such as `--num_train_epochs` or `trl sft`.
        if COMMAND.search(text) and not _NOT_RUN.match(text):
            command = Command(shell, invocation.command)
            if not re.match(COMMANDS["no_training"], command.name):
                candidates.append(_Candidate(command, invocation.conditions))
    return candidates


def _remark_on_missing_backslashes(shell: Shell, reader: NamedValues) -> None:
    """Remark on each command that starts with a flag: it was meant to continue the line above."""
    for invocation in shell.invocations:
        text = invocation.command.value
        if text.lstrip().startswith("--"):
            flag = UNKNOWN_PART.sub("", text).split()[0]
            message = f"the command ends before {flag}: a \\ is missing"
            reader.remark("unresolved", message, invocation.command, affects=_MEMORY_AND_TIME)


def _merged_settings(
    first: Mapping[str, Written], second: Mapping[str, Written], conditions: str
) -> dict[str, Written]:
    """Return the settings of one of two commands; differing values get the marks `conditions`."""
    absent = Written("")
    settings = {}
    for name, place in {**second, **first}.items():
        value = merged(first.get(name, absent).value, second.get(name, absent).value, conditions)
        settings[name] = place._replace(value=value)
    return settings


def _split_command(command: str) -> tuple[str, str, str]:
    """Return the launcher with its options, the entry, and the entry's arguments."""
    one_line = " ".join(word for word in command.split() if word != "\\")
    text = _COMMAND_END.split(one_line)[0]

    # The entry precedes Trainer's own flags, such as `--model_name` or `--per_device_...`.
    head = re.split("--model|--per.device", text)[0]
    if entry := _find_entry(head):
        return text[: entry.start()], entry[0], text[entry.end() :]
    end = _guess_launcher_end(head)
    return text[:end], "", text[end:]


def _find_entry(head: str) -> re.Match[str] | None:
    """Find a subcommand such as `trl sft`, or else the last Python file or module."""
    if subcommand := re.search(COMMANDS["subcommand"], head):
        return subcommand
    files = list(re.finditer(COMMANDS["file"], head))
    return files[-1] if files else None


def _guess_launcher_end(head: str) -> int:
    """Return where the arguments begin if the entry is not recognised, such as `$SCRIPT`.

    In `torchrun --nnodes 2 $SCRIPT --lr 1`, a surplus word follows an option's value, and the
    arguments begin after it. Without such a word, they begin at the first flag.
    """
    word = r"[^- ]\S*"
    through_surplus_word = rf".*?--\S+[= ]{word} {word}"
    before_flag_or_end = r"(?= --|$)"
    launcher = re.match(rf"(?:{through_surplus_word}|.*?){before_flag_or_end}", head)
    return launcher.end() if launcher else 0


def _split_options(text: str) -> list[str]:
    """Split `a.yaml --lr 2 --bf16` into ` a.yaml`, `--lr 2` and `--bf16`.

    The positional argument starts with a space, which stands for its empty flag.
    """
    # Options start with `--`, except in LLaMA-Factory's form `a.yaml lr=2 bf16=true`.
    option_start = r" (?=--\w)" if "--" in text else r" (?=[\w.]+=)"
    positional, *options = re.split(option_start, " " + text)
    return [positional, *options] if positional.strip() else options


def _flag_and_words(option: str) -> tuple[str, list[str]]:
    """Return ("--lr", ["2"]) for `--lr 2` or `--lr=2`, and ("lr=", ["2"]) for `lr=2`."""
    spaced = re.sub(r"^(?:(--[\w-]+)=|([\w.]+=))", r"\1\2 ", option)
    flag, *words = spaced.split(" ")
    return flag, [word for word in words if word]


def _is_config_flag(flag: str) -> bool:
    """Return whether a flag names the file of settings; `--data_config` and the like do not."""
    return bool(_CONFIG_FLAG.fullmatch(flag)) and not re.search(COMMANDS["other_config"], flag)


def _known_end(folder: str) -> Path:
    """Return the part of a path after its last mark: `$UNSET/examples` gives `examples`."""
    return Path(re.sub(rf".*{UNKNOWN_PART.pattern}/?", "", folder))


def _name_of(flag: str) -> str:
    """Return `max_length` for `--max-length` or `max_length=`."""
    return flag.strip("-=").replace("-", "_")


def _setting_for(name: str, table: str) -> str:
    """Return the setting that a name stands for in a table of `commands.toml`; empty if none."""
    for pattern, setting in COMMANDS[table].items():
        if match := re.fullmatch(pattern, name):
            return match.expand(setting)
    return ""
