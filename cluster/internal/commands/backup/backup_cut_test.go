package backup

import (
	"testing"

	"phonond/cluster/internal/control/migration"
	"phonond/fsm"
	"phonond/fsm/system"
)

func TestBackupTakesAKeyFromARecoveredTargetIfItsSourceHasClearedIt(t *testing.T) {
	everything := func(region string) system.KeyPlacement {
		return system.KeyPlacement{Slots: []system.Slots{{Last: fsm.AllSlots - 1, Region: region}}}
	}
	s := &system.State{Slots: everything("east").Slots}
	s.StartMigration(everything("west"), nil)
	latest, err := migration.Latest(s)
	if err != nil {
		t.Fatal(err)
	}
	for cleared, owner := range map[int]string{0: "east", fsm.AllSlots: "west"} {
		cut := []fsm.Ownership{
			{Group: "east", Move: 1, Plan: latest.Text, Closed: fsm.AllSlots, Cleared: cleared},
			{Group: "west", Move: 1, Plan: latest.Text},
		}
		for _, group := range []string{"east", "west"} {
			owns, err := ownedBy(group, cut)
			if err != nil {
				t.Fatal(err)
			}
			if got := owns(fsm.BackupItem{Key: []byte("key")}); got != (group == owner) {
				t.Errorf("with %d slots cleared, the backup takes the copy in %s: %t", cleared, group, got)
			}
		}
	}
}
