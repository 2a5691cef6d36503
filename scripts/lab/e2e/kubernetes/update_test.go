//go:build unix

package kubernetes

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"phonond/scripts/harness/kubemanifest"
)

// stuckUpdate runs the update script in virtual time, for at most an hour. The pods have $REVISION, and the kubectl
// command $FAILS prints $OUTPUT and exits with $CODE.
const stuckUpdate = `
clock=0
date() { echo $clock; }
sleep() { clock=$((clock + 60)); [ $clock -lt 3600 ] || exit 0; }
kubectl() {
	case "$1 $2" in
	"$FAILS "*) echo "$OUTPUT" >&2; return "$CODE" ;;
	"get statefulset") echo locks:2:2:new:3::2 ;;
	"get pods") printf "phonond-%d $REVISION <none>\n" 0 1 2 ;;
	esac
}
trap 'echo "exit $? after $clock s"' EXIT
. ./update.sh
`

func TestUpdateScriptFailsInsteadOfWaitingForEver(t *testing.T) {
	const atOnce, atTimeout = "exit 1 after 0 s", "exit 1 after 900 s"
	for _, test := range []struct{ name, fails, code, output, env, want string }{
		{
			name:   "no program, containerd",
			fails:  "exec",
			code:   "1",
			output: `OCI runtime exec failed: exec: "/phononctl": stat /phononctl: no such file or directory`,
			want:   atOnce,
		},
		{
			name:   "no program, by exit code",
			fails:  "exec",
			code:   "127",
			output: "command terminated with exit code 127",
			want:   atOnce,
		},
		{name: "a usage error", fails: "exec", code: "2", output: "unknown command", want: atOnce},
		{
			name:   "exec is forbidden",
			fails:  "exec",
			code:   "1",
			output: "Error from server (Forbidden): pods/exec",
			want:   atOnce,
		},
		{
			name:   "eviction is forbidden",
			fails:  "create",
			code:   "1",
			output: "Error from server (Forbidden): pods/eviction",
			want:   atOnce,
		},
		{
			name:   "two budgets",
			fails:  "create",
			code:   "1",
			output: "This pod has more than one PodDisruptionBudget",
			want:   atOnce,
		},
		{name: "unsafe restart", fails: "exec", code: "1", output: "no: phonond-1 is down", want: atTimeout},
		{
			name:   "stopping container, Docker",
			fails:  "exec",
			code:   "126",
			output: "OCI runtime exec failed: cannot exec in a stopped container",
			want:   atTimeout,
		},
		{name: "dead worker", fails: "exec", code: "1", output: "error dialing backend", want: atTimeout},
		{name: "password not reloaded yet", fails: "exec", code: "3", output: "WRONGPASS", want: atTimeout},
		{
			name:   "exhausted budget",
			fails:  "create",
			code:   "1",
			output: "Error from server (TooManyRequests)",
			env:    "UPDATE_TIMEOUT=120",
			want:   "exit 1 after 120 s",
		},
		{name: "a new pod stays unready", output: "waiting for all pods", env: "REVISION=new", want: atTimeout},
		{name: "invalid timeout", output: "number of seconds", env: "UPDATE_TIMEOUT=soon", want: atOnce},
	} {
		t.Run(test.name, func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), "sh", "-c", stuckUpdate)
			cmd.Dir = "../../../../" + kubemanifest.Dir
			cmd.Env = []string{
				"PATH=" + os.Getenv("PATH"),
				"REVISION=old",
				"FAILS=" + test.fails,
				"CODE=" + test.code,
				"OUTPUT=" + test.output,
				test.env,
			}
			if out, _ := cmd.CombinedOutput(); !strings.Contains(string(out), test.output) || !strings.Contains(string(out), test.want) {
				t.Errorf("want the reason and %q, got:\n%s", test.want, out)
			}
		})
	}
}
