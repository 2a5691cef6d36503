package admission_test

import (
	"testing"

	"phonond/scripts/harness/testtune"
)

func TestMain(m *testing.M) {
	testtune.VirtualTime()
	m.Run()
}
