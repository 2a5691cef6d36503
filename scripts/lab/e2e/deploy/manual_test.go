//go:build unix

package deploy

import "testing"

// TestDeployGuideHasExpectedCommands: the page keeps the form that "make deploy" needs, and its number of commands.
func TestDeployGuideHasExpectedCommands(t *testing.T) {
	m, err := readManual("../../../../" + page)
	if err != nil {
		t.Fatal(err)
	}
	if first, added := nodesIn(m.create), nodesIn(m.add); len(first) != 4 || first[0] != exampleNode || len(added) != 1 {
		t.Errorf("the page begins with the nodes %v, and adds %v", first, added)
	}
}
