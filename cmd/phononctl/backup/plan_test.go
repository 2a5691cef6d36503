package backup

import (
	"testing"

	"phonond/client"
	"phonond/client/clienttest"
	"phonond/redisproto/errprefix"
)

func TestEarlyCapacityCheckSharesKeysAmongGroupsOnly(t *testing.T) {
	node := clienttest.Start(t, map[string]any{
		"PHONON.REGIONS":                 []any{clienttest.Map{"name", "a"}, clienttest.Map{"name", "w", "witness", true}},
		"PHONON.RESTORE CAPACITY a 1000": clienttest.Error("ERR not enough capacity"),
		"PHONON.RESTORE CAPACITY a 500":  clienttest.Status("OK"),
	})
	c, err := client.New(client.Config{Addrs: []string{node.Addr}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	p := (&Job{Client: ClientOf(c)}).newPlan("", false)
	if err := p.checkAnyPlacement(t.Context(), 1000); !errprefix.NoCapacity.Matches(err) {
		t.Errorf("got %v after %q, want too little capacity in the only group", err, node.Received())
	}
}
