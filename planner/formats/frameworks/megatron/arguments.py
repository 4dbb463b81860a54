"""The arguments of a Megatron-LM run, from a shell script, a pasted command or a log."""

import math
import re
import tomllib
from collections.abc import Collection
from pathlib import Path
from typing import NoReturn

from planner.formats.frameworks import logs
from planner.formats.frameworks.configuration import Supplied, Written
from planner.formats.frameworks.named_values import NamedValues
from planner.formats.frameworks.shell.interpreter import Shell
from planner.formats.frameworks.shell.script import NO_COMMAND, TRACE, follow_script
from planner.formats.frameworks.shell.values import MARK, merged
from planner.formats.source import Source, whole
from planner.loading.words import choices, quote

FLAGS = tomllib.loads(Path(__file__).with_name("flags.toml").read_text(encoding="utf-8"))
HARMLESS = re.compile("|".join(FLAGS["harmless"]))

_TRAINING = re.compile(r"--(micro.batch.size|num.layers|tensor.model.parallel.size)\b")
_OTHER_PROGRAM = re.compile(
    r"(\b|_)(bert|t5|ict|retro|vision|a?vlm?|llava|multimodal|mimo|rl|dpo|grpo|generat[a-z]+"
    r"|analyze|inference|eval[a-z]*|server|convert[a-z]*|hf2[a-z]+|tasks/main)(\b|_)"
)
_ROW = re.compile(r"\b([a-z]\w*)\s+\.{3,}\s+(.*?)(?=\s[a-z]\w*\s+\.{3,}\s|[\x1b\r]|$)")
_OWN_VALUE = re.compile(
    r"True|False|None|[\d.]+(?:e-\d+)?(?=[A-Za-z\[/].*\s)"
    r"|[\w.]+?(?=\s*(?:NCCL |INFO|WARNING|[IWE]\d{4} |\[|\d{4}-\d\d-\d\d))"
)
"""The value of a row, where another process may have written directly behind it."""


class Arguments(NamedValues):
    """Arguments named as in the log. Asking for one of unknown value raises `InputError`."""

    def __init__(self, source: Source, supplied: Supplied) -> None:
        super().__init__(source.path)
        self.source = source
        self.variables: dict[str, Written] = {}
        self.used: set[str] = set()
        self.rows: set[str] = set()
        """The names in the table of a log, which tell what its version supports."""
        self.gpus: int | None = None
        self.gpus_per_node: int | None = None
        self.defined: set[str] = set()
        """The arguments that the user has given beside the file."""
        self._run = re.sub(r"(?m)^[ \t]*#.*", "", source.text)
        self._names: set[str] = set()
        if re.search(r"_(batch|hidden)_size\s+\.{3}", source.text):
            self._read_table()
        elif logs.TORCHTITAN_STEP.search(source.text):
            fix = "Plan the job with `--framework torchtitan`, then `planner measured RESULT LOG`."
            source.stop("import-unsupported", "TorchTitan's log does not describe its job", fix)
        else:
            self._read_script(supplied)
        for name, value in supplied.values.items():
            self._define(name, value)
        if self.rows:  # The table is sorted: without this row, absent ones were cut off.
            self.gpus = self.needed("world_size")

    def text(self, name: str) -> str | None:
        """Return the value of an argument, or Megatron's default; empty for a switch that is on."""
        self.used.add(name)
        value = self.written[name].value if name in self.written else FLAGS["defaults"].get(name)
        if value and MARK.search(value):
            keys = [name, *(key for key in self.written if not HARMLESS.fullmatch(key))]
            names = dict.fromkeys(
                cause or dashed(key)
                for key in keys
                for cause in MARK.findall(self.written[key].value)
            )
            options = " ".join(f"--define {each}=VALUE" for each in names)
            self.stop(name, "is only known when the script runs", f"Give `{options}`, {TRACE}.")
        return value

    def has(self, *names: str) -> bool:
        """Return whether one of these switches is on."""
        for name in self.rows.intersection(names):
            if " " in (self.text(name) or ""):
                self.stop(name, "was overwritten by the output of another process")
        return bool([name for name in names if self.text(name) not in (None, "false", "False")])

    def number(self, name: str) -> int:
        """Return an integer argument; 0 if it is absent."""
        text = self.text(name)
        number = 0 if text is None else whole(text)
        if number is None or number > 10**7:
            self.stop(name, "is no integer from 0 to 10,000,000")
        return number

    def needed(self, name: str) -> int:
        """Return an integer argument that must be positive."""
        return self.number(name) or self.stop(name, "is missing or 0")

    def choice(self, name: str, known: Collection[str]) -> str | None:
        """Return an argument that has one of the known values, if it is given."""
        if (text := self.text(name)) is not None and text not in known:
            fix = f"Supported: {choices(known)}. Choose one with {self.definition(name)}."
            self.stop(name, "is not supported", fix, "import-unsupported")
        return text

    def shown(self, name: str) -> str:
        """Return an argument for a message, with its value if that is known."""
        value = self.written.get(name, Written("")).value
        return quote(f"--{dashed(name)} {'' if MARK.search(value) else value}".strip())

    def definition(self, name: str, value: str = "VALUE") -> str:
        """Return the option that replaces an argument."""
        return super().definition(dashed(name), value)

    def is_available(self, name: str) -> bool:
        """Return whether the user's version has an argument, as far as the file dates it."""
        name = _canonical(name)
        if self.rows:
            return name.removeprefix("no_") in self.rows
        is_later = any(
            re.fullmatch(added, name) and self.written.keys() & retired.split()
            for retired, added in FLAGS["added_since"].items()
        )
        return name in self.written or self.has("use_mcore_models") or not is_later

    def peak_memory(self) -> float | None:
        """Return the most bytes that a logged rank has allocated."""
        peaks = re.findall(r"memory \(MB\).{,80}max allocated: (\d{1,9})", self._run)
        return max((float(peak) * 2**20 for peak in peaks), default=None)

    def step_time(self, batch: int | None) -> float | None:
        """Return the logged seconds per step; infinite if a GPU ran out of memory."""
        rest = logs.after_out_of_memory(self._run)
        # A script may search its own log for errors.
        is_log = self.rows or "Traceback (most" in self._run or logs.MEGATRON_STEP.search(self._run)
        if is_log and rest is not None and not logs.megatron_time(rest, batch):
            return math.inf
        if is_log and (error := logs.crash(self._run)):
            self.remark("unresolved", f"the log shows a crash: {error}")
        seconds = logs.megatron_time(self._run, batch)
        if seconds is None and logs.MEGATRON_STEP.search(self._run):
            self.remark(
                "unresolved", "the log has too few steps at the full batch after the warm-up"
            )
        return seconds

    def _define(self, name: str, value: str) -> None:
        if name in self._names and name not in self.written:
            return  # A variable of the script.
        if not name.islower():
            message = f"`--define` names {quote(name)}, which the file does not use"
            self.source.stop("import-unresolved", message, "Name a variable or an argument.")
        name = _canonical(name)
        self.defined.add(name)
        place = self.written.pop(name, Written(""))
        if value.lower() != "false":
            self.written[name] = place._replace(value="" if value.lower() == "true" else value)

    def _read_table(self) -> None:
        """Read the last run of a log that has steps; every rank may have printed the table."""
        text = self.source.text.replace("\N{NO-BREAK SPACE}", " ")
        run = logs.last_run(text)
        self._run = text[run]
        if logs.MEGATRON_STEP.search(text, 0, run.start):
            self.remark("assumed", "of the runs in the log, the last one with steps is meant")
        lines = enumerate(self._run.split("\n"), text.count("\n", 0, run.start) + 1)
        rows = ((line, x) for line, row in lines if "..." in row for x in _ROW.finditer(row))
        for line, match in rows:
            if match[1] in self.rows:
                continue
            name = _canonical(match[1])
            self.rows |= {name, match[1]}
            value = re.sub(r"^(torch|AttnBackend)\.", "", match[2].strip())
            if own := _OWN_VALUE.match(value):
                value = own[0]
            elif value.startswith("['"):
                value = " ".join(re.findall(r"'(.*?)'", value))
            if value == "False" and f"not {name}" in FLAGS["aliases"]:
                name, value = FLAGS["aliases"][f"not {name}"], "True"
            if value not in ("None", "False", "[]", FLAGS["defaults"].get(name)):
                self.written[name] = Written("" if value == "True" else value, line)
        if size := re.search(r"padded vocab \(size: (\d+)\)", self._run):
            self.written["vocab_size"] = Written(size[1])
        if other := re.search(r"building (BERT|T5|VIT|a multimodal) model", self._run):
            self._refuse(f"the log builds {other[1]} model", None)

    def _refuse(self, message: str, line: int | None) -> NoReturn:
        fix = "Only the supervised training of decoder-only language models can be planned."
        self.source.stop("import-unsupported", message, fix, line=line)

    def _read_script(self, supplied: Supplied) -> None:
        text, shell = self.source.text, follow_script(self.source, supplied, self)
        self._names = {*re.findall(r"(?:\$\{?|[(*/+] ?)(\w+)", text), *shell.places}
        self._read_command(self._command(shell), shell)

    def _command(self, shell: Shell) -> Written:
        """Return the training command; what differs between several of them is unknown."""
        found = [(each, cause) for each, cause in shell.commands if _TRAINING.search(each.value)]
        found = [each for each in found if not each[0].value.lstrip().startswith("--")] or found
        if not found:
            fix = "Give the script that starts the training, the command itself, or its log."
            self.source.stop("import-syntax", self.explained(NO_COMMAND), fix)
        command = found[0][0]
        for name, value in shell.environments[command].items():
            if name.isupper() and name in shell.places:
                self.variables[name] = shell.places[name]._replace(value=MARK.sub("?", value))
        for other, _ in shell.commands:
            if other.value.startswith("--") and other != command:
                name = other.value.split()[0]
                self.remark("unresolved", f"the command ends before {name}: a \\ is missing", other)
        for other, cause in found[1:]:
            command = command._replace(value=merged(command.value, other.value, cause))
        return command

    def _read_command(self, command: Written, shell: Shell) -> None:
        text = re.sub(r"""(?<!\S)#.*|["'\\]""", "", command.value)
        # A command that was kept in a string still has its redirections.
        words = re.split(r"(?s)\s(?:[\d&]?>|\|\s+tee\b|&\s*$)(?!.*--)", text)[0].split()
        for name, value in re.findall(r"\b([A-Z_]+)=(\w+)", text):  # As in `mpirun -x NAME=1`.
            self.variables[name] = command._replace(value=value)
        first = next(at for at, word in enumerate(words) if _TRAINING.search(word))
        programs = [at for at in range(first) if ".py" in words[at] or words[at - 1] == "-m"]
        start = programs[-1] + 1 if programs else 0
        if programs and _OTHER_PROGRAM.search("/".join(words[start - 1].split("/")[-2:])):
            self._refuse(f"the script runs {quote(Path(words[start - 1]).name)}", command.line)
        for option in re.split(r" (?=--)", " " + " ".join(words[start:])):
            self._read_option(option, command, shell)

        def count(option: str, variable: str) -> int | None:
            given = re.search(rf"--(?:{option})[= ](\S+)", " ".join(words))
            return whole(given[1] if given else shell.variables[variable])

        self.gpus_per_node = count("nproc.per.node", "SLURM_GPUS_ON_NODE")
        nodes = count("nnodes", "SLURM_NNODES")
        if nodes is None and re.search("--nproc.per.node", text) and "--nnodes" not in text:
            nodes = 1
        self.gpus = nodes and self.gpus_per_node and nodes * self.gpus_per_node

    def _read_option(self, option: str, command: Written, shell: Shell) -> None:
        flag, *words = re.sub(r"^(--[\w-]+)=", r"\1 ", option).split(" ")
        values = [mark[0] for mark in MARK.finditer(flag)]
        flag = MARK.sub("", flag)
        takes_value = re.search(FLAGS["with_value"], _canonical(flag))
        for at, word in enumerate(filter(None, words)):
            mark = MARK.fullmatch(word)
            if not mark or (takes_value and at == 0) or _canonical(flag).endswith("data_path"):
                values.append(word)
            # A variable that only a skipped branch sets is empty.
            elif mark[1] in ("", *shell.places) or not re.search(rf"\b{mark[1]}\+?=", self._run):
                text = f"${mark[1] or '(...)'} may hold further arguments"
                self.remark("unresolved", text, command)
        if flag:
            place = shell.places.get(flag.replace("-", "_"), command)
            self.written[_canonical(flag)] = place._replace(value=" ".join(values))
            if flag.replace("-", "_").endswith(("key_value_heads", "heads_kv")):
                self.written["group_query_attention"] = place


def dashed(name: str) -> str:
    """Return the name of an argument as it is written after `--`."""
    return name.replace("_", "-")


def _canonical(flag: str) -> str:
    name = flag.lstrip("-").replace("-", "_").lower()
    return str(FLAGS["aliases"].get(name, name))
