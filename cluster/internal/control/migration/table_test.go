package migration_test

import (
	"testing"

	"phonond/cluster/internal/control/migration"
	"phonond/fsm"
	"phonond/fsm/system"
)

func TestRecoveryResetsProgressButKeepsItsHolds(t *testing.T) {
	allIn := func(region string) []system.Slots { return []system.Slots{{Last: fsm.AllSlots - 1, Region: region}} }
	s := &system.State{
		Slots:     allIn("east"),
		Migration: &system.Migration{Number: 1, KeyPlacement: system.KeyPlacement{Slots: allIn("west")}},
	}
	before, err := migration.RoutingTable(s, nil)
	if err != nil {
		t.Fatal(err)
	}
	before.Progress().Record(&fsm.WrongGroup{Move: 1, Group: "east", Closed: fsm.AllSlots})
	release := before.Progress().Hold()

	after, err := migration.RoutingTableAfterRecovery(s, before)
	if err != nil {
		t.Fatal(err)
	}
	key := []byte("key")
	if was, is := before.Region(key), after.Region(key); was != "west" || is != "east" {
		t.Errorf("the key is routed to %s before the recovery and to %s after it, want west and east", was, is)
	}
	if !after.Progress().Held() {
		t.Error("the recovery has dropped the hold")
	}
	release()
	if after.Progress().Held() {
		t.Error("the hold outlasts its release")
	}
}
