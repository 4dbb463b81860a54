"""The Trainer command of a shell script, as settings with the names that a YAML file would have."""

import re
import tomllib
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from planner.formats.frameworks.configuration import Supplied, Written
from planner.formats.frameworks.huggingface.signature import COMMAND
from planner.formats.frameworks.named_values import NamedValues
from planner.formats.frameworks.shell.interpreter import Shell
from planner.formats.frameworks.shell.script import NO_COMMAND, TRACE, follow_script
from planner.formats.frameworks.shell.values import EXPORTED, FOLDER, MARK, merged
from planner.formats.source import Source, whole

COMMANDS = tomllib.loads(Path(__file__).with_name("commands.toml").read_text(encoding="utf-8"))
_BOTH: Final = ("memory", "time")
CONFIG = "config"
"""The setting that names the command's YAML or JSON file."""


class Command(NamedValues):
    """One training command; unknown values keep the marks of the shell."""

    def __init__(self, shell: Shell, command: Written) -> None:
        super().__init__(shell.path)
        self.shell, self.place = shell, command
        self.spelled: dict[str, str] = {}
        """How the script writes each setting: `--name`, `name=` or `VARIABLE`."""
        launcher, self.entry, arguments = _parts(command.value)
        self.name = Path(MARK.sub("", self.entry)).name
        own = shell.environments[command]
        self.folder = Path(re.sub(rf".*{MARK.pattern}/?", "", own.get(FOLDER, "")))
        """The known end of the path to which the script has changed."""
        variables = {name: value for name, value in own.items() if own.get(EXPORTED + name)}
        variables |= dict(re.findall(r"(\w+)=(\S+)", launcher))
        for name, value in variables.items():
            if value and (setting := _translated(name, "variables")):
                shell.variables.used.add(name)
                self._put(setting, name, value)
        for flag, value in self._options(launcher, is_launcher=True):
            setting, _, fixed = _translated(_name(flag), "launcher_arguments").partition("=")
            if setting:
                self._put(setting, flag, fixed or value.partition(" ")[0])
        for flag, value in self._options(arguments):
            is_file = re.fullmatch(r"|--(\w+_)?(config|cfg|yaml)(.file|.path)?", flag)
            if not flag and "--per" in arguments and not re.search(r"\.(ya?ml|json)", value):
                self.remark("unresolved", "the first argument is not read", command, affects=_BOTH)
            elif is_file and not re.search(COMMANDS["other_config"], flag):
                self._put(CONFIG, flag, value)
            elif _name(flag).startswith("no_") and value == "true":
                self._put(_name(flag).removeprefix("no_"), flag, "false")
            else:
                self._put(_name(flag), flag, value)
        self.has_launcher = bool(re.search(COMMANDS["launcher"], launcher + self.entry))
        self.is_one_process = not self.has_launcher and (
            not self.written.keys() & {"nproc_per_node", "nnodes"}
            if "swift " in self.entry
            else bool(re.fullmatch(r"(\w+=\S* |nohup )*\S*python\S* (-\w )*", launcher))
        )
        if self.is_one_process and "swift " in self.entry and "NPROC_PER_NODE" in shell.places:
            self.premise("`NPROC_PER_NODE` has no effect without `export`")
        self._count_gpus()

    def shown(self, name: str) -> str:
        """Return a setting for a message."""
        return f"`{self.spelled.get(name, name)}`"

    def stage(self) -> str | None:
        """Return the stage of training that the name of the program shows."""
        for pattern, stage in COMMANDS["stages"].items():
            if word := re.search(rf"(?<![a-z])({pattern})(?![a-z])", self.name.lower()):
                return word.expand(stage)
        return None

    def _count_gpus(self) -> None:
        """Keep the launcher's counts if all are known; without any, count the visible devices."""
        hosts, _, devices = self.written.pop("include", Written("")).value.rpartition(":")
        is_counted = self.written.keys() & {"nproc_per_node", "num_processes", "config_file"}
        if re.fullmatch(r"\d+(,\d+)*", devices) and "@" not in hosts and not is_counted:
            self.written["nproc_per_node"] = Written(str(devices.count(",") + 1))
        counts = self.written.keys() & {"nproc_per_node", "nnodes"}
        if not all(self.written[name].value.isdecimal() for name in counts):
            self.written = {name: x for name, x in self.written.items() if name not in counts}

    def _put(self, name: str, flag: str, value: str) -> None:
        places = self.shell.command_places[self.place]
        self.written[name] = places.get(flag.replace("-", "_"), self.place)._replace(value=value)
        self.spelled[name] = flag

    def _options(self, text: str, *, is_launcher: bool = False) -> Iterator[tuple[str, str]]:
        """Yield each flag with its value; a file before the first one has an empty flag."""
        # After a file, LLaMA-Factory takes `name=value`.
        start = r" (?=--\w)" if "--" in text else r" (?=[\w.]+=)"
        first, *options = re.split(start, " " + text)
        if first.strip():
            options.insert(0, first)
        for option in options:
            flag, *words = re.sub(r"^(?:(--[\w-]+)=|([\w.]+=))", r"\1\2 ", option).split(" ")
            words = list(filter(None, words))
            for word in words[1:]:
                if mark := MARK.fullmatch(word):
                    words.remove(word)
                    if not is_launcher:
                        message = f"${mark[1] or '(...)'} may hold further arguments"
                        self.remark("unresolved", message, self.place, affects=_BOTH)
            value = " ".join(words) or "true"
            value = value.strip("'\"") or "null"  # A command in a string still has its quotes.
            yield MARK.sub("", flag), value + "".join(each[0] for each in MARK.finditer(flag))


def training_command(source: Source, supplied: Supplied, reader: NamedValues) -> Command:
    """Return the first training command, or the one that `command` numbers; raises `InputError`."""
    shell = follow_script(source, supplied, reader)
    found = [
        (Command(shell, each), conditions)
        for each, conditions in dict.fromkeys(shell.commands)
        if COMMAND.search(each.value) and not re.match(r"\s*(--|\++ (echo|eval|\w+='))", each.value)
    ]
    found = [each for each in found if not re.match(COMMANDS["no_training"], each[0].name)]
    for rest, _ in shell.commands:
        if rest.value.lstrip().startswith("--"):
            message = f"the command ends before {MARK.sub('', rest.value).split()[0]}"
            reader.remark("unresolved", f"{message}: a \\ is missing", rest, affects=_BOTH)
    if not found:
        message = reader.explained(NO_COMMAND)
        source.stop("import-syntax", message, f"Give the script that starts the training, {TRACE}.")
    number = whole(supplied.values.get("command", "1")) or 0
    if not 1 <= number <= len(found):
        fix = f"Give `--define command=N`, from 1 to {len(found)}."
        source.stop("import-unresolved", "the script has no such training command", fix)
    command, conditions = found[number - 1]
    if len(found) > 1 and "command" not in supplied.values:
        text = f"this is the first of {len(found)} training commands; `--define command=2` is next"
        reader.premise(text)
        # Any other may be the first to run, except a later round of the same loop.
        for rival, _ in found[1:] if conditions else ():
            if (rival.place.line, rival.spelled) != (command.place.line, command.spelled):
                command.written = _either(command.written, rival.written, conditions)
    reader.remarks += command.remarks
    return command


def _either(
    first: Mapping[str, Written], second: Mapping[str, Written], cause: str
) -> dict[str, Written]:
    """Return the settings of one of two commands: where they differ, the value is unknown."""
    absent = Written("")
    return {
        name: each._replace(
            value=merged(first.get(name, absent).value, second.get(name, absent).value, cause)
        )
        for name, each in {**second, **first}.items()
    }


def _parts(command: str) -> tuple[str, str, str]:
    """Return the launcher with its arguments, the program, and the program's arguments."""
    text = " ".join(word for word in command.split() if word != "\\")
    text = re.split(r"(?: [\d&]?>| \|+ | &|; )(?!.*--)", text)[0]
    head = re.split("--model|--per.device", text)[0]
    files = [*re.finditer(COMMANDS["file"], head)]
    if entry := re.search(COMMANDS["subcommand"], head) or (files[-1] if files else None):
        return text[: entry.start()], entry[0], text[entry.end() :]
    # The program is a variable: the word that follows the value of the launcher's last option.
    launcher = re.match(r"(?:.*?--\S+[= ][^- ]\S* [^- ]\S*|.*?)(?= --|$)", head)
    end = launcher.end() if launcher else 0
    return text[:end], "", text[end:]


def _name(flag: str) -> str:
    return flag.strip("-=").replace("-", "_")


def _translated(name: str, table: str) -> str:
    for pattern, setting in COMMANDS[table].items():
        if match := re.fullmatch(pattern, name):
            return match.expand(setting)
    return ""
