//go:build unix

package deployguide

import (
	"strings"
	"testing"
)

// TestDeployGuideHasExpectedCommands checks that the guide keeps the structure that "make deploy" parses, and
// its limit on the number of commands.
func TestDeployGuideHasExpectedCommands(t *testing.T) {
	m, err := readManual("../../../../" + guideDir)
	if err != nil {
		t.Fatal(err)
	}
	if first, added := nodesIn(m.create), nodesIn(m.add); len(first) != 4 || first[0] != exampleNode || len(added) != 1 {
		t.Errorf("the guide creates nodes %v and adds %v, want four and one", first, added)
	}
}

func TestBackupGuideHasTheCommandsOfTheDrill(t *testing.T) {
	var d drill
	if err := d.readPage("../../../../" + drillPage); err != nil {
		t.Fatal(err)
	}
	if len(d.restore) != 1 || !strings.Contains(d.restore[0], "FILE") {
		t.Errorf("the guide restores with %q, want one command with FILE", d.restore)
	}
}
