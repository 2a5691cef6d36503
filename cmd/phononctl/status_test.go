package main

import (
	"testing"

	"phonond/client"
)

func TestGroupThatDependsOnRelayClaimsNoSpareVoters(t *testing.T) {
	g := client.GroupHealth{Readable: true, Writable: true, Spare: 2, FatalNodes: []string{"c-1"}}
	if got, want := groupHealth(g), "available, but it depends on c-1"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
