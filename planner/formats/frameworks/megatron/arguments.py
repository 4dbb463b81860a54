"""The arguments of a Megatron-LM run, from a shell script, a pasted command or a log.

A script gives them as options. A log begins with a table that has a row for every argument:

    torchrun --nproc-per-node 8 pretrain_gpt.py --micro-batch-size 2 --sequence-parallel

    micro_batch_size ................ 2
    sequence_parallel ............... True

Both become `written = {"micro_batch_size": "2", "sequence_parallel": ""}`, with the line of each
value. A switch that is on has an empty value. Scripts are interpreted but never run, so a value may
be unknown. It then has an `UNKNOWN_PART`, which may name the shell variable that it needs.
"""

import math
import re
from collections.abc import Collection
from typing import NoReturn

from planner.formats.frameworks import logs
from planner.formats.frameworks.configuration import Supplied, Written
from planner.formats.frameworks.launcher import Launcher
from planner.formats.frameworks.megatron.command import ScriptReader, refuse_other_job
from planner.formats.frameworks.megatron.flags import FLAGS, HARMLESS, canonical_name, dashed
from planner.formats.frameworks.named_values import NamedValues
from planner.formats.frameworks.shell.script import TRACE
from planner.formats.frameworks.shell.values import UNKNOWN_PART
from planner.formats.source import Source, whole
from planner.loading.words import choices, quote

_MAX_INTEGER = 10**7
_ROW = re.compile(r"\b([a-z]\w*)\s+\.{3,}\s+(.*?)(?=\s[a-z]\w*\s+\.{3,}\s|[\x1b\r]|$)")
"""`name ... value` in a log. The value ends at the next row, a colour code or the line's end."""
_LEADING_VALUE = re.compile(
    r"True|False|None|[\d.]+(?:e-\d+)?(?=[A-Za-z\[/].*\s)"
    r"|[\w.]+?(?=\s*(?:NCCL |INFO|WARNING|[IWE]\d{4} |\[|\d{4}-\d\d-\d\d))"
)
"""The value of a row where another process wrote directly behind it: `4096` in `4096NCCL INFO`."""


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
        self.launcher: Launcher | None = None
        self.user_defined: set[str] = set()
        """The arguments that the user has given beside the file, with `--define`."""
        self._run_text = re.sub(r"(?m)^[ \t]*#.*", "", source.text)
        """The script without its comment lines, or the chosen run of a log."""
        self._script_names: set[str] = set()
        """The words of a script that may be shell variables."""

        is_megatron_log = re.search(r"_(batch|hidden)_size\s+\.{3}", source.text)
        if is_megatron_log:
            self._read_table()
        elif logs.TORCHTITAN_STEP.search(source.text):
            fix = "Plan the job with `--framework torchtitan`, then `planner measured RESULT LOG`."
            source.stop("import-unsupported", "TorchTitan's log does not describe its job", fix)
        else:
            script = ScriptReader(source, self._run_text, self)
            script.read(supplied)
            self.variables = script.variables
            self._script_names = script.variable_names
            self.gpus, self.gpus_per_node = script.gpus, script.gpus_per_node
            self.launcher = script.launcher

        for name, value in supplied.values.items():
            self._define(name, value)

        # The table is sorted by name. If a row as late as this is missing, the log was cut off, and
        # other missing rows would be mistaken for defaults.
        if self.is_from_log:
            self.gpus = self.positive_integer("world_size")

    @property
    def is_from_log(self) -> bool:
        """Whether the arguments come from the table of a log, and not from a script."""
        return bool(self.logged_names)

    def text(self, name: str) -> str | None:
        """Return the value of an argument, or Megatron's default; empty for a switch that is on."""
        self.used.add(name)
        value = self.written[name].value if name in self.written else FLAGS["defaults"].get(name)
        if value and UNKNOWN_PART.search(value):
            self._ask_for_unknown_values(name)
        return value

    def _ask_for_unknown_values(self, name: str) -> NoReturn:
        """Raise `InputError` for an unknown argument, and list all that the user has to define."""
        relevant = [name, *(other for other in self.written if not HARMLESS.fullmatch(other))]
        to_define = []
        for argument in relevant:
            for variable in UNKNOWN_PART.findall(self.written[argument].value):
                # If no variable is to blame, the user must give the argument itself.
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

    def integer_or_zero(self, name: str) -> int:
        """Return an integer argument; 0 if it is absent."""
        text = self.text(name)
        number = 0 if text is None else whole(text)
        if number is None or number > _MAX_INTEGER:
            self.stop(name, "is no integer from 0 to 10,000,000")
        return number

    def positive_integer(self, name: str) -> int:
        """Return an integer argument that must be positive."""
        number = self.integer_or_zero(name)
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
        if UNKNOWN_PART.search(value):
            value = ""
        return quote(f"--{dashed(name)} {value}".strip())

    def definition(self, name: str, value: str = "VALUE") -> str:
        """Return the option that replaces an argument."""
        return super().definition(dashed(name), value)

    def version_has(self, name: str) -> bool:
        """Return whether the user's version has an argument, to judge by the file."""
        name = canonical_name(name)
        if self.is_from_log:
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
        # As in `memory (MB) | allocated: 900.5 | max allocated: 1200.5`.
        peaks_mib = re.findall(r"memory \(MB\).{,80}max allocated: (\d{1,9})", self._run_text)
        return max((float(peak) * 2**20 for peak in peaks_mib), default=None)

    def step_time(self, batch: int | None) -> float | None:
        """Return the logged seconds per step; infinite if a GPU ran out of memory."""
        text = self._run_text
        has_steps = logs.MEGATRON_STEP.search(text)

        # Only a log can show errors. A script may merely quote them, to search its own output.
        if self.is_from_log or "Traceback (most" in text or has_steps:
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

        name = canonical_name(name)
        self.user_defined.add(name)
        old = self.written.pop(name, Written(""))
        if value.lower() == "false":
            return
        self.written[name] = old._replace(value="" if value.lower() == "true" else value)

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
            refuse_other_job(self.source, f"the log builds {other[1]} model", None)

    def _read_row(self, logged_name: str, logged_value: str, line: int) -> None:
        """Store a row of the table as a script would give it, unless it is off or the default."""
        if logged_name in self.logged_names:
            return  # Every rank may have printed the table.
        name = canonical_name(logged_name)
        self.logged_names |= {name, logged_name}

        value = _logged_value(logged_value)

        # Some switches are logged inverted: `--disable-bias-linear` as `add_bias_linear ... False`.
        if value == "False" and f"not {name}" in FLAGS["aliases"]:
            name = FLAGS["aliases"][f"not {name}"]
            value = "True"

        if value not in ("None", "False", "[]", FLAGS["defaults"].get(name)):
            self.written[name] = Written("" if value == "True" else value, line)


def _logged_value(text: str) -> str:
    """Return the value of a row in the words that a script would use."""
    # Values are logged as Python objects, such as `torch.bfloat16` or `['moe', 'mlp']`.
    value = re.sub(r"^(torch|AttnBackend)\.", "", text.strip())
    if leading := _LEADING_VALUE.match(value):
        value = leading[0]
    elif value.startswith("['"):
        value = " ".join(re.findall(r"'(.*?)'", value))
    return value
