"""Shell idioms against Bash: the reader finds the same value, or asks for it."""

import shutil
import subprocess

import pytest

from planner.formats.frameworks.configuration import Supplied
from planner.formats.frameworks.reading import read_configuration
from planner.models.base.errors import InputError

pytestmark = pytest.mark.skipif(not shutil.which("bash"), reason="needs Bash")

MEGATRON = (
    "torchrun pretrain_gpt.py --num-layers 2 --hidden-size 64 --num-attention-heads 4 --bf16 "
    "--vocab-size 128 --seq-length 64 --global-batch-size 64 --micro-batch-size"
)
TRAINER = "trl sft --model_name_or_path Qwen/Qwen3-8B --per_device_train_batch_size"
FOLLOWED = r"""
export N=4
N=4; export N
declare -i N=4
N=${UNSET:-4}
: ${M:=4}; N=$M
N=$((N * 4))
N=$((5 + -7 % 3))
N=`expr 2 + 2`
let N=2*2
((N += 3))
eval N=4
source job.env
set -a; . ./job.env; set +a
set -euo pipefail; N=${1:-4}
unset N; N=${N:-4}
for N in 2 4; do :; done
for M in 4 8; do N=$M; break; done
case 7b in 1b) N=2;; 7b|8b) N=4;; esac
[ $N -eq 1 ] && N=4 || N=2
f() { N=$1; }; f 4
f() { local N=4; }; f
f() { declare N=4; }; f
f() { declare -g N=4; }; f
f() { local N; M=${N:-4}; }; f; N=$M
(N=4)
N=4 true
N=4 | cat
echo 4 | read N
N=4 & wait
time N=4
cd . || exit; N=4
[ ab = "a*" ] && N=4
[[ ab == "a*" ]] && N=4
[[ 'a*b' == "a*"* ]] && N=4
case ab in 'a?') N=2;; a?) N=4;; esac
M=(4); N=$M
M=(2 8); M="2 + 2"; N=$(($M))
{ N=4; } 2>&1 | cat
M=; [ -n $M ] && N=4
while [[ "$1" != "" ]]; do N=$1; shift; done
while getopts n: option; do N=$OPTARG; done
conda() { :; }; eval "$(conda shell.bash hook)"
export "OTHER=4"; printf -v M 4; eval export A=2
export $(cat job.env); N=2
""".strip().splitlines()
REFUSED = r"""
for each in N=4 M=8; do export "$each"; done
export $(cat job.env | xargs)
export $(echo M=4); N=${M:-1}
export "N=4"
name=N; declare $name=4
eval "$(cat job.env)"
eval export N=4
eval "M=2; N=4"
f() { N=4; }; eval f
let M=2 N=4
((M = 2, N = 4))
((++N))
((N <<= 2))
: $((N = 4))
for ((N = 0; N < 4; N++)); do :; done
printf -v N %d 4
set -- 4; N=${1:-1}
set -e 4; N=${1:-1}
f() { shift; N=$1; }; f 2 4
read N <<< 4
read <<< 4; N=${REPLY:-1}
mapfile -t N < <(echo 4)
while IFS== read key value; do export $key=$value; done < job.env
getopts n: option -n 4; N=${OPTARG:-1}
source <(echo N=4)
echo N=8 > job.env; source job.env
declare -n M=N; M=4
declare -i N; N+=3
command export N=4
statement="export N=4"; $statement
$(echo export N=4)
trap N=4 DEBUG
unset N; N=${N-4}
N[0]=4
cd absent || N=4
M=(4 8); for N in $M; do :; done
export M=2 N=${M:-4}
M="N=4"; : $((M))
: ${A[N=4]}
f4() { N=4; }; f$(echo 4)
for each in *.env; do . $each; done
[ -n "$PWD" ] && N=4
M=$(false) || N=4
shopt -s lastpipe; echo 4 | read N
M=(2 4); N=${M[1]}
M=4; name=M; N=${!name}
M=n4; N=${M#n}
until [ $N -eq 4 ]; do N=$((N + 1)); done
M=1; while [ $N -lt 4 ]; do N=$M; M=4; done
case a in a) N=2;& b) N=4;; esac
for N in 4 8; do for M in 1; do break 2; done; done
""".strip().splitlines()


@pytest.mark.parametrize(
    "command",
    [MEGATRON, pytest.param(TRAINER, marks=pytest.mark.slow)],
    ids=["megatron", "trainer"],
)
@pytest.mark.parametrize("idiom", FOLLOWED + REFUSED)
def test_an_idiom_agrees_with_bash_or_is_refused(idiom, command, tmp_path):
    (tmp_path / "job.env").write_text("N=4\n")
    script = tmp_path / "job.sh"
    script.write_text(f"#!/bin/bash\nN=1\n{idiom}\n{command} $N\n")
    stubs = 'torchrun() { :; }; trl() { :; }; . ./job.sh; echo "$N"'
    run = subprocess.run(["bash", "-c", stubs], cwd=tmp_path, capture_output=True, check=True)
    expected = int(run.stdout)
    if idiom in REFUSED:
        assert expected != 1
        with pytest.raises(InputError, match="set -x"):
            read_configuration(script, Supplied())
        script.write_text(f"+ N=1\n+ {command} {expected}\n")
    assert read_configuration(script, Supplied())[0].layout.micro_batch == expected
