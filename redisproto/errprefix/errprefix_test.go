package errprefix

import (
	"os"
	"strings"
	"testing"
)

// A reworded reply would break released tools as well as today's.
func TestServerKeepsTheWords(t *testing.T) {
	for prefix, files := range map[Prefix]string{
		KeyTooLong:       "redisproto/cmd_lengths.go",
		NoMirror:         "cluster/internal/commands/admin/cmd_mirror.go",
		NoCapacity:       "cluster/internal/control/health/survey_capacity.go",
		NoRestore:        "cluster/internal/commands/backup/restore_cancel.go",
		RestoreCommitted: "cluster/internal/commands/backup/restore_inplace.go",
		RestoreEnded:     "cluster/internal/commands/backup/state_inplace.go fsm/machine_restore.go",
		CodeUnconfirmed:  "cluster/internal/commands/scripting/libraries.go",
		UsersUnconfirmed: "redisproto/cmd_acl.go",
	} {
		for file := range strings.FieldsSeq(files) {
			source, err := os.ReadFile("../../" + file)
			literals := strings.ReplaceAll(string(source), `"ERR `, `"`) // some get their code later
			if err != nil || !strings.Contains(literals, `"`+strings.TrimPrefix(string(prefix), "ERR ")) {
				t.Errorf("%s has no reply %q: %v", file, prefix, err)
			}
		}
	}
}
