r"""From a script, a batch job or a pasted command to the commands that it would run.

    #SBATCH --nodes=2
    #SBATCH --gres=gpu:8
    srun torchrun --nnodes $SLURM_NNODES pretrain_gpt.py \
        --micro-batch-size ${BATCH:-1}

This module prepares the text and Slurm's environment for `Shell`, which interprets the script
without running it. It then reports what the interpreter had to assume or could not find.
"""

import re

from planner.formats.frameworks.configuration import Supplied
from planner.formats.frameworks.named_values import NamedValues
from planner.formats.frameworks.shell.interpreter import Shell
from planner.formats.frameworks.shell.words import ShellError
from planner.formats.source import Source

NO_COMMAND = "no command has arguments of Megatron-LM or Trainer"
WITHOUT_FILE = (
    "To plan without a file, run "
    "`planner train MODEL --gpus GPUS --batch N --sequence N --framework transformers`. "
    "For adapters, add `--lora RANK` or `--qlora RANK`."
)
TRACE = "or the command as `set -x` prints it"
"""The end of a suggested fix, for a script that cannot be followed."""

_TYPE = r"(?:[^\s,]+:)?"
"""Matches the type of a GPU. A comma starts another resource, as in `gpu:a100:1,nvme:100`."""
_GRES = r"--gres[= ]+(?:[^\s,]+,)*?gpu:"
_SBATCH = {
    "SLURM_NNODES SLURM_JOB_NUM_NODES": r"--nodes[= ]+|-N *",
    "SLURM_GPUS_ON_NODE SLURM_GPUS_PER_NODE": rf"(?:{_GRES}|--gpus-per-node[= ]+){_TYPE}",
    "SLURM_GPUS_PER_TASK": rf"--gpus-per-task[= ]+{_TYPE}",
    "SLURM_GPUS": rf"(?:--gpus[= ]+|-G *){_TYPE}",
}
"""Variables that Slurm sets, with the pattern of the `#SBATCH` option that precedes their value."""


def follow_script(source: Source, supplied: Supplied, reader: NamedValues) -> Shell:
    """Follow a script, and add its assumptions to the remarks of `reader`; raises `InputError`."""
    shell = Shell(source.path, supplied, _slurm_environment(source.text))
    text = _as_script(source.text)

    # Lines of Megatron-LM's log may have been pasted below the command.
    without_log = re.sub(r"(?m)^.*elapsed time per iteration.*", "", text)
    try:
        shell.follow(without_log)
    except ShellError as error:
        cause, line = error.args
        message = f"cannot follow the script: {cause}"
        fix = f"Correct it, or give its log, {TRACE}."
        source.stop("import-syntax", message, fix, line=line)

    without_comments = re.sub(r"(?m)^[ \t]*#.*", "", text)
    if re.search(r"\$\{\w+:?[-=]", without_comments):
        reader.remark("assumed", "the script's defaults apply, as in ${NAME:-default}")
    for place in shell.missing_includes:
        message = f"the included file {place.value} is missing"
        reader.remark("unresolved", message, place, affects=("memory", "time"))
    for place in shell.unknown_includes:
        message = f"the included file is unknown: give it with `--define {place.value}=FILE`"
        reader.remark("unresolved", message, place)
    return shell


def _slurm_environment(text: str) -> dict[str, str]:
    """Return the variables that Slurm would derive from the `#SBATCH` lines of a script."""
    environment = {}
    for names, option in _SBATCH.items():
        for match in re.finditer(rf"(?m)^\s*#SBATCH[^#\n]*?\s(?:{option})(\d+)(?![^\s,])", text):
            for name in names.split():
                environment[name] = match[1]
    return environment


def _as_script(text: str) -> str:
    """Return the text as an ordinary script, with every statement on its original line."""
    # A text without a line continuation, a shebang or an array may be a command that was pasted
    # without its backslashes. Restore them before the lines that begin with an option.
    if not re.search(r"(?m)\\\s*$|^\s*#!|=\(", text):
        text = re.sub(r"\n(?=\s*--)", " \\\\\n", text)

    # The parser skips here-documents, but that of `sbatch <<EOF` or `bash <<EOF` is the job itself.
    # A here-string (`<<< yes`) is only input, so its command stays.
    return re.sub(r"\b(sbatch|bash)\b.*(?<!<)<<(?!<).*", "", text)
