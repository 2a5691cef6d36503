package admission_test

import (
	"errors"
	"testing"
	"time"

	"phonond/cluster/internal/group/admission"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadertest"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/status"
	"phonond/fsm"
	"phonond/scripts/harness/virtualtime"
)

func TestOversizedWaiterLeavesRoomForWrites(t *testing.T) {
	b := admission.Budget{Limit: 1000}
	if err := errors.Join(b.Take(admission.Waiter, 5000), b.Take(admission.Script, 5000), b.Take(admission.Brief, 250)); err != nil {
		t.Fatal(err)
	}
	if err := b.Take(admission.Brief, 1); !errors.Is(err, groupapi.ErrBusy) {
		t.Errorf("take beyond the limit = %v, want ErrBusy", err)
	}
}

func TestSpaceLevelIsThatOfTheBestQuorum(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := leadertest.New(fsm.Config{})
		l.Voters = []string{"a", "b#7", "c"}
		l.Admission.NoteSpace("c", status.Space{Level: status.SpaceFull})
		l.Admission.NoteSpace("b#7", storage.UnlimitedSpace())
		if err := l.Admission.Admit(admission.SampleWrite); err != nil {
			t.Fatalf("Admit = %v with one full disk of three", err)
		}
		l.Admission.NoteSpace("b#7", status.Space{Level: status.SpaceLow, Free: 73 << 20})
		// Operators do not know replica names, so the error lists nodes.
		want := groupapi.NoSpaceError{Level: status.SpaceLow, Where: "b (73 MiB free), c (0 MiB free)"}
		if got := l.Admission.SpaceError(); got == nil || *got != want || l.Admission.DisksFull() != nil {
			t.Fatalf("SpaceError = %v, want %v", got, &want)
		}
		time.Sleep(10 * time.Second)
		if l.Admission.SpaceError() != nil {
			t.Error("stale reports still reject writes")
		}
	})
}
