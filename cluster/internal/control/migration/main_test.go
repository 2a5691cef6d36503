package migration_test

import (
	"testing"

	"phonond/cluster/test/clustertest"
	"phonond/scripts/harness/testtune"
)

func TestMain(m *testing.M) {
	testtune.VirtualTime()
	m.Run()
}

var twoByTwo = []clustertest.Region{{Name: "east", Nodes: 2}, {Name: "west", Nodes: 2}}
