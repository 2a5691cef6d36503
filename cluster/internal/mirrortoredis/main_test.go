package mirrortoredis

import (
	"testing"

	"phonond/scripts/harness/testtune"
)

func TestMain(m *testing.M) {
	testtune.GC()
	m.Run()
}
