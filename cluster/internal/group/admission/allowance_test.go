package admission_test

import (
	"testing"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadertest"
	"phonond/fsm"
)

func TestReserveBeginsWhereTheDataFirstExceededTheLimit(t *testing.T) {
	const reserve = 1000
	l := leadertest.New(fsm.Config{})
	l.Do("SETRANGE a 10000 x")
	first := l.State.DataBytes()
	check := func(capacity, wantEnd int64) {
		t.Helper()
		l.Capacity = groupapi.Capacity{Bytes: capacity, Reserve: reserve, Groups: 1}
		if a := l.Admission.Allowance(); a.Reserve < reserve || a.Limit+a.Reserve != wantEnd {
			t.Errorf("with a capacity of %d, the allowance is %+v, want its reserve to end at %d", capacity, a, wantEnd)
		}
	}
	check(100, first+reserve)
	l.Do("SETRANGE b 10000 x")
	check(100, first+reserve)
	check(first+5000, first+5000+reserve) // raised, but still below the data
	check(1<<20, 1<<20+reserve)
}
