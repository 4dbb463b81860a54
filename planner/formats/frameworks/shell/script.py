"""From a script, a batch job or a pasted command to the commands that it would run."""

import re

from planner.formats.frameworks.configuration import Supplied
from planner.formats.frameworks.named_values import NamedValues
from planner.formats.frameworks.shell.interpreter import Shell
from planner.formats.frameworks.shell.syntax import ShellError
from planner.formats.source import Source

NO_COMMAND = "no command has arguments of Megatron-LM or Trainer"
TRACE = "or the command as `set -x` prints it"
_SBATCH = {
    "SLURM_NNODES SLURM_JOB_NUM_NODES": r"--nodes[= ]+|-N *",
    "SLURM_GPUS_ON_NODE SLURM_GPUS_PER_NODE": r"(?:--gres[= ]+gpu:|--gpus-per-node[= ]+)(?:\S+:)?",
}


def follow_script(source: Source, supplied: Supplied, reader: NamedValues) -> Shell:
    """Follow a script, and add its assumptions to the remarks of `reader`; raises `InputError`."""
    text = source.text
    environment = {
        name: match[1]
        for names, option in _SBATCH.items()
        for match in re.finditer(rf"(?m)^\s*#SBATCH[^#\n]*?\s(?:{option})(\d+)(?!\S)", text)
        for name in names.split()
    }
    if not re.search(r"(?m)\\\s*$|^\s*#!|=\(", text):  # Pasted without its backslashes.
        text = re.sub(r"\n(?=\s*--)", " \\\\\n", text)
    text = re.sub(r"\b(sbatch|bash)\b.*<<.*", "", text)  # This here-document is a script.
    shell = Shell(source.path, supplied, environment)
    try:
        shell.follow(re.sub(r"(?m)^.*elapsed time per iteration.*", "", text))
    except ShellError as error:
        cause, line = error.args
        message, fix = (
            f"cannot follow the script: {cause}",
            f"Correct it, or give its log, {TRACE}.",
        )
        source.stop("import-syntax", message, fix, line=line)
    if re.search(r"\$\{\w+:?[-=]", re.sub(r"(?m)^[ \t]*#.*", "", text)):
        reader.remark("assumed", "the script's defaults apply, as in ${NAME:-default}")
    for place in shell.unread:
        message = f"the included file {place.value} is missing"
        reader.remark("unresolved", message, place, affects=("memory", "time"))
    for place in shell.unnamed:
        message = f"the included file is unknown: give it with `--define {place.value}=FILE`"
        reader.remark("unresolved", message, place)
    return shell
