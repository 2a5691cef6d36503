//lint:file-ignore SA1019 the deprecated names are under test

package client_test

import (
	"errors"
	"slices"
	"testing"

	"phonond/client"
	"phonond/client/clienttest"
)

// This test stands for programs that were written for 0.6.0, and so must keep using the deprecated names.
func TestReleasedAdminNamesKeepWorking(t *testing.T) {
	node := clienttest.Start(t, map[string]any{
		"LOCK.TOP COUNT 1 BY WANTED CLIENT ann": []any{clienttest.Map{"key", "report"}},
		"PHONON.MIRROR VERIFIED east":           []any{clienttest.Map{"missing", 2}},
		"LOCK.STATS":                            clienttest.Map{},
		"REF.PENDING":                           []any{"User.7"},
		"REF.RECORDS":                           clienttest.Error("ERR unknown command 'REF.RECORDS'"),
	})
	c := must(client.New(client.Config{Addrs: []string{node.Addr}}))
	defer c.Close()
	ctx, a := t.Context(), c.Admin()

	if a.In(1).In(0) != a {
		t.Error("two Admin values of one database differ")
	}
	if locks := must(a.Foremost(ctx, client.MostWanted, 1, "ann")); len(locks) != 1 || locks[0].Key != "report" {
		t.Errorf("Foremost returned %v, want the lock report", locks)
	}
	if list := must(a.MirrorVerified(ctx, "east")); len(list) != 1 || list[0].Missing != 2 {
		t.Errorf("MirrorVerified returned %v, want 2 missing keys", list)
	}
	if _, err := a.Records(ctx, client.RecordFilter{}); !errors.Is(err, client.ErrNoRecordSupport) {
		t.Errorf("Records returned %v, want ErrNoRecordSupport", err)
	}
	names, err := client.InAllDatabases(ctx, a, func(db client.Admin) ([]string, error) { return db.Pending(ctx) })
	if !slices.Equal(names, []string{"User.7"}) || err != nil {
		t.Errorf("InAllDatabases returned %q and %v, want User.7", names, err)
	}
}
