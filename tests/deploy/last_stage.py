"""Prints the last stage of the container file as a script that also tests it. See `package`."""

import json
import shlex
from pathlib import Path

text = (Path(__file__).parents[2] / "src/deploy/Containerfile").read_text()
lines = text.rsplit("\nFROM ", 1)[1].replace("\\\n", "").splitlines()[1:]
pairs = [line.split(" ", 1) for line in lines if line and not line.startswith("#")]
stage = dict(pairs)
assert len(stage) == len(pairs), "only one instruction of each kind is replayed"
user, group = stage["USER"].split(":")
as_user = f"setpriv --reuid {user} --regid {group} --clear-groups env {stage['ENV']}"
node = shlex.join(json.loads(stage["ENTRYPOINT"]) + json.loads(stage["CMD"]))
health = shlex.join(json.loads(stage["HEALTHCHECK"].split(" CMD ")[1]))

print(f"""set -e
trap 'echo "FAILED: $BASH_COMMAND"' ERR
healthy() {{ {as_user} {health} 2>/dev/null; }}
install /root/built {stage["COPY"].split()[-1]}
{stage["RUN"]}
echo "== the container refuses to be open to all unless told so"
{as_user} timeout 60 {node} || status=$?
[ "$status" = 2 ]
echo "== it is healthy while it runs, and not root"
{as_user} QUORATE_TRUST_NETWORK=1 {node} &
for _ in $(seq 300); do healthy && break; sleep 0.2; done
healthy
[ "$(stat -c %U /proc/$!)" = quorate ]
[ -n "$(ls {stage["VOLUME"]})" ]
kill $!
wait $!
if healthy; then false; fi
echo "all passed"
""")
