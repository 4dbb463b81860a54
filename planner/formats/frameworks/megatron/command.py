"""Finds the Megatron-LM command in a shell script, and reads its options and its GPU count.

    torchrun --nproc-per-node 8 pretrain_gpt.py --micro-batch-size 2 --sequence-parallel

This gives 8 GPUs and `{"micro_batch_size": "2", "sequence_parallel": ""}`.

The script is interpreted by a `Shell` but never run, so a value may be unknown. In the value
`$HOME/data`, `UNKNOWN_PART` matches what stands for `$HOME`, and its group 1 is `HOME`.
"""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import NoReturn

from planner.formats.frameworks.configuration import Change, Supplied, Written
from planner.formats.frameworks.launcher import (
    DEVICES,
    PYTHON,
    TORCHRUN,
    Launcher,
    count_at,
    may_hide_counts,
    recognised,
)
from planner.formats.frameworks.megatron.flags import FLAGS, canonical_name
from planner.formats.frameworks.named_values import NamedValues
from planner.formats.frameworks.shell.interpreter import Invocation, Shell
from planner.formats.frameworks.shell.script import NO_COMMAND, follow_script
from planner.formats.frameworks.shell.values import UNKNOWN_PART, merged
from planner.formats.source import Source, whole
from planner.loading.words import quote

_TRAINING = re.compile(r"--(micro.batch.size|num.layers|tensor.model.parallel.size)\b")
"""Options by which the training command is recognised, such as `--num-layers`."""
_AMBIGUOUS = "--micro_batch_size"
"""Other programs have this option too, so it counts only beside one of `_CONFIRMING`."""
_CONFIRMING = re.compile(r"--(global.batch|pipeline.model.parallel).size\b")
_OTHER_PROGRAM = re.compile(
    r"(\b|_)(bert|t5|ict|retro|vision|a?vlm?|llava|multimodal|mimo|rl|dpo|grpo|generat[a-z]+"
    r"|analyze|inference|eval[a-z]*|server|convert[a-z]*|hf2[a-z]+|tasks/main)(\b|_)"
)
"""Programs with the same options that do not train an LLM by supervision: `pretrain_bert.py`."""
_READ_NAME = re.compile(r"(?:\$\{?|[(*/+] ?)(\w+)")
"""A variable that is read: after `$`, or without one in a formula such as `$((NODES * GPUS))`."""
_COMMENT_OR_QUOTE = re.compile(r"""(?<!\S)#.*|["'\\]""")
"""A comment, a quotation mark or a backslash."""
_COMMAND_END = re.compile(r"(?s)\s(?:[\d&]?>|\|\s+tee\b|&\s*$)(?!.*--)")
"""The start of `> log` or `| tee log`, or a final `&`, if no further option follows."""


class ScriptReader:
    """Stores the options of a script's training command, and remarks on them, in `arguments`."""

    def __init__(self, source: Source, code: str, arguments: NamedValues) -> None:
        self.source = source
        self.arguments = arguments
        self.variables: dict[str, Written] = {}
        """The upper-case variables that the script sets for the training command."""
        self.variable_names: set[str] = set()
        """The words of the script that may be shell variables."""
        self.gpus: int | None = None
        self.gpus_per_node: int | None = None
        self.launcher: Launcher | None = None
        self._state: Mapping[str, str] = {}
        """All variables of the shell when the training command runs."""
        self._code = code
        """The script without its comment lines."""

    def read(self, supplied: Supplied) -> None:
        """Follow the script, and store what its training command says; raises `InputError`."""
        shell = follow_script(self.source, supplied, self.arguments)
        read_names = _READ_NAME.findall(self.source.text)
        self.variable_names = {*read_names, *shell.variables.used, *shell.places}
        self._read_command(self._training_command(shell), shell)

    def _training_command(self, shell: Shell) -> Written:
        """Return the training command; what differs between several of them is unknown."""
        first, *alternatives = self._training_candidates(shell)
        self._store_variables(first.command, shell)
        self._remark_on_fragments(first.command, shell)

        text = first.command.value
        for alternative in alternatives:
            text = merged(text, alternative.command.value, alternative.conditions)
        return first.command._replace(value=text)

    def _training_candidates(self, shell: Shell) -> list[Invocation]:
        """Return the complete commands with Megatron-LM's options, or else the fragments.

        A command that begins with an option is a *fragment*: the line above it lacks a backslash.
        """
        complete = []
        fragments = []
        for invocation in shell.invocations:
            text = invocation.command.value
            options = text if _CONFIRMING.search(text) else text.replace(_AMBIGUOUS, "")
            if not _TRAINING.search(options):
                continue
            if text.lstrip().startswith("--"):
                fragments.append(invocation)
            else:
                complete.append(invocation)

        if not complete and not fragments:
            fix = "Give the script that starts the training, the command itself, or its log."
            self.source.stop("import-syntax", self.arguments.explained(NO_COMMAND), fix)
        return complete or fragments

    def _store_variables(self, command: Written, shell: Shell) -> None:
        """Store the upper-case variables that the script has set, with `?` for unknown parts."""
        self._state = shell.variables_at[command]
        for name, value in self._state.items():
            if name.isupper() and name in shell.places:
                self.variables[name] = shell.places[name]._replace(
                    value=UNKNOWN_PART.sub("?", value)
                )

    def _remark_on_fragments(self, training: Written, shell: Shell) -> None:
        for invocation in shell.invocations:
            command = invocation.command
            if command.value.startswith("--") and command != training:
                message = f"the command ends before {command.value.split()[0]}: a \\ is missing"
                self.arguments.remark("unresolved", message, command)

    def _read_command(self, command: Written, shell: Shell) -> None:
        """Read a command of the form `launcher ... program.py --option value ...`."""
        # A command that was kept in a string still has comments, quotes and final redirections.
        text = _COMMENT_OR_QUOTE.sub("", command.value)
        words = _COMMAND_END.split(text)[0].split()
        for name, value in re.findall(r"\b([A-Z_]+)=(\w+)", text):  # As in `mpirun -x NAME=1`.
            self.variables[name] = command._replace(value=value)

        program_arguments = words
        program_index = _program_index(words)
        if program_index is not None:
            self._refuse_other_program(words[program_index], command.line)
            program_arguments = words[program_index + 1 :]

        # Split before each `--`. The first piece holds any words before the first option.
        for option in re.split(r" (?=--)", " " + " ".join(program_arguments)):
            self._read_option(option, command, shell)
        self._count_gpus(_torchrun_counts(command, " ".join(words), shell), shell)
        start = words if program_index is None else words[: program_index + 1]
        if not start[0].startswith("--"):  # Otherwise, the file has only options.
            self.launcher = _launcher(command, " ".join(start), shell, self._state)

    def _refuse_other_program(self, program: str, line: int | None) -> None:
        folder_and_file = "/".join(program.split("/")[-2:])
        if _OTHER_PROGRAM.search(folder_and_file):
            refuse_other_job(self.source, f"the script runs {quote(Path(program).name)}", line)

    def _count_gpus(self, counts: Mapping[str, Change], shell: Shell) -> None:
        """Store the GPU counts from the launcher's options, or else from Slurm's variables."""

        def number(count: str, slurm_variable: str) -> int | None:
            given = counts[count].old if count in counts else None
            return whole(given or shell.variables[slurm_variable])

        self.gpus_per_node = number("per_node", "SLURM_GPUS_ON_NODE")
        nodes = number("nodes", "SLURM_NNODES")
        if nodes is None and "per_node" in counts and "nodes" not in counts:
            nodes = 1  # The default of torchrun.

        if nodes == 0:
            self.gpus = 0
        elif nodes is not None and self.gpus_per_node is not None:
            self.gpus = nodes * self.gpus_per_node

    def _read_option(self, option: str, command: Written, shell: Shell) -> None:
        """Store an option such as `--flag word ...` or `--flag=word`."""
        raw_flag, *words = re.sub(r"^(--[\w-]+)=", r"\1 ", option).split(" ")
        flag = UNKNOWN_PART.sub("", raw_flag)
        name = canonical_name(flag)

        # If it is unknown whether the option is present, its value is unknown too.
        unknown_parts = [unknown[0] for unknown in UNKNOWN_PART.finditer(raw_flag)]
        values = unknown_parts + self._value_words(name, words, command, shell)
        if not flag:  # These words precede the first option, and are only remarked on.
            return

        underscored_flag = flag.replace("-", "_")
        place = shell.places.get(underscored_flag, command)
        self.arguments.written[name] = place._replace(value=" ".join(values))

        # In forks, these options turn on grouped-query attention without a separate switch.
        if underscored_flag.endswith(("key_value_heads", "heads_kv")):
            self.arguments.written["group_query_attention"] = place

    def _value_words(
        self, name: str, words: list[str], command: Written, shell: Shell
    ) -> list[str]:
        """Return those words after the option `name` that are its value, and remark on the rest.

        In `--num-layers $N $EXTRA`, with both variables unknown, `$N` stands where a value is
        expected. `$EXTRA` does not, so it is taken for a variable with further options.
        """
        takes_value = re.search(FLAGS["with_value"], name)
        takes_many_values = name.endswith("data_path")
        values = []
        for at, word in enumerate(filter(None, words)):
            unknown = UNKNOWN_PART.fullmatch(word)
            expects_value = (takes_value and at == 0) or takes_many_values
            if not unknown or expects_value:
                values.append(word)
            elif not self._is_set_only_in_skipped_code(unknown[1], shell):
                text = f"${unknown[1] or '(...)'} may hold further arguments"
                self.arguments.remark("unresolved", text, command)
        return values

    def _is_set_only_in_skipped_code(self, variable: str, shell: Shell) -> bool:
        """Return whether a variable is empty because none of its assignments is reached."""
        if not variable or variable in shell.places:
            return False
        return bool(re.search(rf"\b{variable}\+?=", self._code))


def refuse_other_job(source: Source, message: str, line: int | None) -> NoReturn:
    """Raise `InputError` for a file that runs something else than the training of an LLM."""
    fix = "Only the supervised training of decoder-only language models can be planned."
    source.stop("import-unsupported", message, fix, line=line)


def _torchrun_counts(command: Written, text: str, shell: Shell) -> dict[str, Change]:
    """Return the counts among torchrun's options in `text`; their values may be unknown."""
    counts = {}
    for count, option in (("per_node", "nproc.per.node"), ("nodes", "nnodes")):
        if given := re.search(rf"(--{option})[= ](\S*)", text):
            flag, value = given.groups()
            place = shell.places.get(flag.replace("-", "_"), command)
            counts[count] = count_at(flag, place._replace(value=value))
    return counts


def _launcher(command: Written, start: str, shell: Shell, state: Mapping[str, str]) -> Launcher:
    """Return the launcher at the `start` of a command; only torchrun and plain Python are read."""
    kind, words = recognised(command._replace(value=start))
    counts = _torchrun_counts(command, start, shell)
    has_known_counts = all(str(count.old).isdecimal() for count in counts.values())
    if kind not in (TORCHRUN, PYTHON) or not has_known_counts:
        return Launcher(None, words, {}, has_unknown_counts=True)

    # The variable is an argument of a program such as `env`, or else set by the shell.
    in_front = re.search(rf"{DEVICES}=(\S+)", start)
    devices = in_front[1] if in_front else state.get(DEVICES, "")
    if re.fullmatch(r"[\d,]+", devices):
        place = shell.places.get(DEVICES, command)
        counts["devices"] = count_at(f"{DEVICES}=", place._replace(value=devices))

    has_unknown_devices = bool(devices) and "devices" not in counts
    return Launcher(kind, words, counts, may_hide_counts(start, state), not has_unknown_devices)


def _program_index(words: list[str]) -> int | None:
    """Return the index of the last Python file or `-m` module before Megatron-LM's options."""
    options = (at for at, word in enumerate(words) if _TRAINING.search(word))
    first_option = next(options, len(words))  # The options may all have been in a comment.
    for at in reversed(range(first_option)):
        is_module = at > 0 and words[at - 1] == "-m"
        if ".py" in words[at] or is_module:
            return at
    return None
