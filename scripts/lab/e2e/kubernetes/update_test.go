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
		{"no program, containerd", "exec", "1", `OCI runtime exec failed: exec: "/phononctl": stat /phononctl: no such file or directory`, "", atOnce},
		{"no program, by exit code", "exec", "127", "command terminated with exit code 127", "", atOnce},
		{"old phononctl", "exec", "2", "unknown command", "", atOnce},
		{"exec is forbidden", "exec", "1", "Error from server (Forbidden): pods/exec", "", atOnce},
		{"eviction is forbidden", "create", "1", "Error from server (Forbidden): pods/eviction", "", atOnce},
		{"two budgets", "create", "1", "This pod has more than one PodDisruptionBudget", "", atOnce},
		{"unsafe restart", "exec", "1", "no: phonond-1 is down", "", atTimeout},
		{"stopping container, Docker", "exec", "126", "OCI runtime exec failed: cannot exec in a stopped container", "", atTimeout},
		{"dead worker", "exec", "1", "error dialing backend", "", atTimeout},
		{"password not reloaded yet", "exec", "3", "WRONGPASS", "", atTimeout},
		{"exhausted budget", "create", "1", "Error from server (TooManyRequests)", "UPDATE_TIMEOUT=120", "exit 1 after 120 s"},
		{"a new pod stays unready", "", "", "waiting for all pods", "REVISION=new", atTimeout},
		{"invalid timeout", "", "", "number of seconds", "UPDATE_TIMEOUT=soon", atOnce},
	} {
		t.Run(test.name, func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), "sh", "-c", stuckUpdate)
			cmd.Dir = "../../../../" + kubemanifest.Dir
			cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "REVISION=old", "FAILS=" + test.fails, "CODE=" + test.code, "OUTPUT=" + test.output, test.env}
			if out, _ := cmd.CombinedOutput(); !strings.Contains(string(out), test.output) || !strings.Contains(string(out), test.want) {
				t.Errorf("want the reason and %q, got:\n%s", test.want, out)
			}
		})
	}
}
