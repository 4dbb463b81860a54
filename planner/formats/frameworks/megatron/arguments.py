"""The arguments of a Megatron-LM run, from a shell script, a pasted command or a log.

A script gives them as options. A log begins with a table that has a row for every argument:

    torchrun --nproc-per-node 8 pretrain_gpt.py --micro-batch-size 2 --sequence-parallel

    micro_batch_size ................ 2
    sequence_parallel ............... True

Both become `written = {"micro_batch_size": "2", "sequence_parallel": ""}`, with the line of each
value. A switch that is on has an empty value. Scripts are interpreted but never run, so a value may
be unknown. It then contains a *mark* (`MARK`), which may name the shell variable that it needs.
"""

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
"""Tables about Megatron-LM's arguments, such as their defaults and their aliases in forks."""
HARMLESS = re.compile("|".join(FLAGS["harmless"]))
"""Arguments that need no warning, since they do not affect the predicted time and memory."""

_MAX_INTEGER = 10**7
_TRAINING = re.compile(r"--(micro.batch.size|num.layers|tensor.model.parallel.size)\b")
"""Options by which the training command is recognised."""
_OTHER_PROGRAM = re.compile(
    r"(\b|_)(bert|t5|ict|retro|vision|a?vlm?|llava|multimodal|mimo|rl|dpo|grpo|generat[a-z]+"
    r"|analyze|inference|eval[a-z]*|server|convert[a-z]*|hf2[a-z]+|tasks/main)(\b|_)"
)
"""Programs that take the same options, but do another job than supervised training of an LLM."""
_ROW = re.compile(r"\b([a-z]\w*)\s+\.{3,}\s+(.*?)(?=\s[a-z]\w*\s+\.{3,}\s|[\x1b\r]|$)")
"""`name ... value` in a log. The value ends at the next row, a colour code or the line's end."""
_LEADING_VALUE = re.compile(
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
        """The upper-case variables that a script sets for the training command."""
        self.used: set[str] = set()
        """The arguments that have been asked for."""
        self.logged_names: set[str] = set()
        """The names in the table of a log, which tell what its version supports."""
        self.gpus: int | None = None
        self.gpus_per_node: int | None = None
        self.defined: set[str] = set()
        """The arguments that the user has given beside the file, with `--define`."""
        self._run_text = re.sub(r"(?m)^[ \t]*#.*", "", source.text)
        """The script without its comment lines, or the chosen run of a log."""
        self._script_names: set[str] = set()
        """The words of a script that may be shell variables."""

        if re.search(r"_(batch|hidden)_size\s+\.{3}", source.text):
            self._read_table()
        elif logs.TORCHTITAN_STEP.search(source.text):
            fix = "Plan the job with `--framework torchtitan`, then `planner measured RESULT LOG`."
            source.stop("import-unsupported", "TorchTitan's log does not describe its job", fix)
        else:
            self._read_script(supplied)

        for name, value in supplied.values.items():
            self._define(name, value)

        # The table is sorted by name. If a row as late as this is missing, the log was cut off, and
        # other missing rows would be mistaken for defaults.
        if self.has_table:
            self.gpus = self.needed("world_size")

    @property
    def has_table(self) -> bool:
        """Whether the arguments come from the table of a log, and not from a script."""
        return bool(self.logged_names)

    def text(self, name: str) -> str | None:
        """Return the value of an argument, or Megatron's default; empty for a switch that is on."""
        self.used.add(name)
        value = self.written[name].value if name in self.written else FLAGS["defaults"].get(name)
        if value and MARK.search(value):
            self._ask_for_unknown_values(name)
        return value

    def _ask_for_unknown_values(self, name: str) -> NoReturn:
        """Raise `InputError` for an unknown argument, and list all that the user has to define."""
        relevant = [name, *(other for other in self.written if not HARMLESS.fullmatch(other))]
        to_define = []
        for argument in relevant:
            for variable in MARK.findall(self.written[argument].value):
                to_define.append(variable or dashed(argument))

        options = " ".join(f"--define {missing}=VALUE" for missing in dict.fromkeys(to_define))
        self.stop(name, "is only known when the script runs", f"Give `{options}`, {TRACE}.")

    def has(self, *names: str) -> bool:
        """Return whether one of these switches is on."""
        # In a log, the value of a switch is a single word.
        for name in self.logged_names.intersection(names):
            if " " in (self.text(name) or ""):
                self.stop(name, "was overwritten by the output of another process")

        # Read all of them, so that each counts as used.
        values = [self.text(name) for name in names]
        return any(value not in (None, "false", "False") for value in values)

    def number(self, name: str) -> int:
        """Return an integer argument; 0 if it is absent."""
        text = self.text(name)
        number = 0 if text is None else whole(text)
        if number is None or number > _MAX_INTEGER:
            self.stop(name, "is no integer from 0 to 10,000,000")
        return number

    def needed(self, name: str) -> int:
        """Return an integer argument that must be positive."""
        number = self.number(name)
        if not number:
            self.stop(name, "is missing or 0")
        return number

    def choice(self, name: str, known: Collection[str]) -> str | None:
        """Return an argument that has one of the known values, if it is given."""
        text = self.text(name)
        if text is not None and text not in known:
            fix = f"Supported: {choices(known)}. Choose one with {self.definition(name)}."
            self.stop(name, "is not supported", fix, "import-unsupported")
        return text

    def shown(self, name: str) -> str:
        """Return an argument for a message, with its value if that is known."""
        value = self.written.get(name, Written("")).value
        if MARK.search(value):
            value = ""
        return quote(f"--{dashed(name)} {value}".strip())

    def definition(self, name: str, value: str = "VALUE") -> str:
        """Return the option that replaces an argument."""
        return super().definition(dashed(name), value)

    def is_available(self, name: str) -> bool:
        """Return whether the user's version has an argument, as far as the file dates it."""
        name = _canonical(name)
        if self.has_table:
            return name.removeprefix("no_") in self.logged_names  # `--no-x` is logged as `x`.

        # A script that uses the argument itself, or Megatron-Core, is recent enough.
        if name in self.written or self.has("use_mcore_models"):
            return True

        # A script with a retired argument is too old for the arguments that were added later.
        for retired, added_later in FLAGS["added_since"].items():
            if re.fullmatch(added_later, name) and self.written.keys() & retired.split():
                return False
        return True

    def peak_memory(self) -> float | None:
        """Return the most bytes that a logged rank has allocated."""
        peaks_mib = re.findall(r"memory \(MB\).{,80}max allocated: (\d{1,9})", self._run_text)
        return max((float(peak) * 2**20 for peak in peaks_mib), default=None)

    def step_time(self, batch: int | None) -> float | None:
        """Return the logged seconds per step; infinite if a GPU ran out of memory."""
        text = self._run_text
        has_steps = logs.MEGATRON_STEP.search(text)

        # Only a log can show errors. A script may merely quote them, to search its own output.
        if self.has_table or "Traceback (most" in text or has_steps:
            # A run that went on training after running out of memory has recovered.
            after_error = logs.after_out_of_memory(text)
            if after_error is not None and not logs.megatron_time(after_error, batch):
                return math.inf
            if error := logs.crash(text):
                self.remark("unresolved", f"the log shows a crash: {error}")

        seconds = logs.megatron_time(text, batch)
        if seconds is None and has_steps:
            message = "the log has too few steps at the full batch after the warm-up"
            self.remark("unresolved", message)
        return seconds

    def _define(self, name: str, value: str) -> None:
        """Apply `--define name=value`, where `true` turns a switch on and `false` removes it."""
        if name in self._script_names and name not in self.written:
            return  # This is a variable of the script, which the interpreter has already set.
        if not name.islower():
            message = f"`--define` names {quote(name)}, which the file does not use"
            self.source.stop("import-unresolved", message, "Name a variable or an argument.")

        name = _canonical(name)
        self.defined.add(name)
        place = self.written.pop(name, Written(""))
        if value.lower() == "true":
            self.written[name] = place._replace(value="")
        elif value.lower() != "false":
            self.written[name] = place._replace(value=value)

    def _read_table(self) -> None:
        """Read the last run of a log that has steps."""
        text = self.source.text.replace("\N{NO-BREAK SPACE}", " ")
        run = logs.last_run(text)
        self._run_text = text[run]
        if logs.MEGATRON_STEP.search(text, 0, run.start):
            self.remark("assumed", "of the runs in the log, the last one with steps is meant")

        first_line = text.count("\n", 0, run.start) + 1
        for line, line_text in enumerate(self._run_text.split("\n"), first_line):
            if "..." in line_text:
                for logged_name, logged_value in _ROW.findall(line_text):
                    self._read_row(logged_name, logged_value, line)

        # The size of the vocabulary and the kind of model are logged after the table.
        if size := re.search(r"padded vocab \(size: (\d+)\)", self._run_text):
            self.written["vocab_size"] = Written(size[1])
        if other := re.search(r"building (BERT|T5|VIT|a multimodal) model", self._run_text):
            self._refuse(f"the log builds {other[1]} model", None)

    def _read_row(self, logged_name: str, logged_value: str, line: int) -> None:
        """Store a row of the table as a script would give it, unless it is off or the default."""
        if logged_name in self.logged_names:
            return  # Every rank may have printed the table.
        name = _canonical(logged_name)
        self.logged_names |= {name, logged_name}

        # Values are logged as Python objects, such as `torch.bfloat16` or `['moe', 'mlp']`.
        value = re.sub(r"^(torch|AttnBackend)\.", "", logged_value.strip())
        if leading := _LEADING_VALUE.match(value):
            value = leading[0]
        elif value.startswith("['"):
            value = " ".join(re.findall(r"'(.*?)'", value))

        # Some switches are logged inverted: `--disable-bias-linear` as `add_bias_linear ... False`.
        if value == "False" and f"not {name}" in FLAGS["aliases"]:
            name = FLAGS["aliases"][f"not {name}"]
            value = "True"

        if value not in ("None", "False", "[]", FLAGS["defaults"].get(name)):
            self.written[name] = Written("" if value == "True" else value, line)

    def _refuse(self, message: str, line: int | None) -> NoReturn:
        fix = "Only the supervised training of decoder-only language models can be planned."
        self.source.stop("import-unsupported", message, fix, line=line)

    def _read_script(self, supplied: Supplied) -> None:
        shell = follow_script(self.source, supplied, self)
        # A variable is read after `$`, or without one in a formula such as `$((NODES * GPUS))`.
        read_names = re.findall(r"(?:\$\{?|[(*/+] ?)(\w+)", self.source.text)
        self._script_names = {*read_names, *shell.places}
        self._read_command(self._training_command(shell), shell)

    def _training_command(self, shell: Shell) -> Written:
        """Return the training command; what differs between several of them is unknown."""
        # A "command" that begins with an option is a fragment after a missing backslash.
        candidates = []
        complete = []
        for command, conditions in shell.commands:
            if _TRAINING.search(command.value):
                candidates.append((command, conditions))
                if not command.value.lstrip().startswith("--"):
                    complete.append((command, conditions))
        if not candidates:
            fix = "Give the script that starts the training, the command itself, or its log."
            self.source.stop("import-syntax", self.explained(NO_COMMAND), fix)
        (training, _), *alternatives = complete or candidates

        for name, value in shell.environments[training].items():
            if name.isupper() and name in shell.places:
                self.variables[name] = shell.places[name]._replace(value=MARK.sub("?", value))

        for command, _ in shell.commands:
            if command.value.startswith("--") and command != training:
                message = f"the command ends before {command.value.split()[0]}: a \\ is missing"
                self.remark("unresolved", message, command)

        text = training.value
        for alternative, conditions in alternatives:
            text = merged(text, alternative.value, conditions)
        return training._replace(value=text)

    def _read_command(self, command: Written, shell: Shell) -> None:
        """Read a command of the form `launcher ... program.py --option value ...`."""
        # A command that was kept in a string still has comments, quotes and final redirections.
        text = re.sub(r"""(?<!\S)#.*|["'\\]""", "", command.value)
        words = re.split(r"(?s)\s(?:[\d&]?>|\|\s+tee\b|&\s*$)(?!.*--)", text)[0].split()
        for name, value in re.findall(r"\b([A-Z_]+)=(\w+)", text):  # As in `mpirun -x NAME=1`.
            self.variables[name] = command._replace(value=value)

        program_arguments = words
        program_index = _program_index(words)
        if program_index is not None:
            program = words[program_index]
            folder_and_file = "/".join(program.split("/")[-2:])
            if _OTHER_PROGRAM.search(folder_and_file):
                self._refuse(f"the script runs {quote(Path(program).name)}", command.line)
            program_arguments = words[program_index + 1 :]
        for option in re.split(r" (?=--)", " " + " ".join(program_arguments)):
            self._read_option(option, command, shell)

        def launcher_count(option: str, slurm_variable: str) -> int | None:
            given = re.search(rf"--(?:{option})[= ](\S+)", " ".join(words))
            return whole(given[1] if given else shell.variables[slurm_variable])

        self.gpus_per_node = launcher_count("nproc.per.node", "SLURM_GPUS_ON_NODE")
        nodes = launcher_count("nnodes", "SLURM_NNODES")
        if nodes is None and re.search("--nproc.per.node", text) and "--nnodes" not in text:
            nodes = 1  # The default of torchrun.
        # The total is unknown (`None`) if a factor is.
        self.gpus = nodes and self.gpus_per_node and nodes * self.gpus_per_node

    def _read_option(self, option: str, command: Written, shell: Shell) -> None:
        """Store an option such as `--flag word ...` or `--flag=word`."""
        marked_flag, *words = re.sub(r"^(--[\w-]+)=", r"\1 ", option).split(" ")
        flag = MARK.sub("", marked_flag)
        name = _canonical(flag)

        # A mark on the flag means that the option may be absent, which makes its value unknown.
        values = [mark[0] for mark in MARK.finditer(marked_flag)]

        # An unknown word is either a value of this option, or a variable with further options.
        takes_value = re.search(FLAGS["with_value"], name)
        takes_many_values = name.endswith("data_path")
        for at, word in enumerate(filter(None, words)):
            mark = MARK.fullmatch(word)
            if not mark or (takes_value and at == 0) or takes_many_values:
                values.append(word)
            elif not self._is_set_only_in_skipped_code(mark[1], shell):
                text = f"${mark[1] or '(...)'} may hold further arguments"
                self.remark("unresolved", text, command)
        if not flag:
            return

        underscored_flag = flag.replace("-", "_")
        place = shell.places.get(underscored_flag, command)
        self.written[name] = place._replace(value=" ".join(values))

        # In forks, these options turn on grouped-query attention without a separate switch.
        if underscored_flag.endswith(("key_value_heads", "heads_kv")):
            self.written["group_query_attention"] = place

    def _is_set_only_in_skipped_code(self, variable: str, shell: Shell) -> bool:
        """Return whether the script has assignments to a variable, none of which is reached."""
        if not variable or variable in shell.places:
            return False
        return bool(re.search(rf"\b{variable}\+?=", self._run_text))


def _program_index(words: list[str]) -> int | None:
    """Return the index of the last Python file or `-m` module before Megatron-LM's options."""
    options = (at for at, word in enumerate(words) if _TRAINING.search(word))
    first_option = next(options, len(words))  # The options may all have been in a comment.
    for at in reversed(range(first_option)):
        if ".py" in words[at] or words[at - 1] == "-m":
            return at
    return None


def dashed(name: str) -> str:
    """Return the name of an argument as it is written after `--`."""
    return name.replace("_", "-")


def _canonical(flag: str) -> str:
    """Return the name under which an option or a row is stored, with aliases resolved."""
    name = flag.lstrip("-").replace("-", "_").lower()
    return str(FLAGS["aliases"].get(name, name))
