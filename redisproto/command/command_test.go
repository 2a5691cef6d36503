package command

import (
	"strings"
	"testing"
)

func words(s string) [][]byte {
	var args [][]byte
	for w := range strings.FieldsSeq(s) {
		args = append(args, []byte(w))
	}
	return args
}

func TestSpecExtractsKeysFromArguments(t *testing.T) {
	for _, tt := range []struct {
		spec Spec
		args string
		keys string
		ok   bool
	}{
		{Spec{}, "ping", "", true},
		{Spec{FirstKey: 1, LastKey: 1, KeyStep: 1}, "get a b", "a", true},
		{Spec{FirstKey: 1, LastKey: -1, KeyStep: 1}, "del a b c", "a b c", true},
		{Spec{FirstKey: 1, LastKey: -1, KeyStep: 2}, "mset a 1 b 2", "a b", true},
		{Spec{NumKeys: 2}, "eval text 2 a b x", "a b", true},
		{Spec{NumKeys: 2}, "eval text 0 x", "", true},
		{Spec{NumKeys: 2}, "eval text 3 a b", "", false},
		{Spec{NumKeys: 2}, "eval text -1 a", "", false},
		{Spec{NumKeys: 2}, "eval text", "", false},
		{Spec{FirstKey: 1, LastKey: 1, KeyStep: 1, NumKeys: 2}, "zunionstore to 2 a b weights 1 2", "to a b", true},
	} {
		keys, ok := tt.spec.Keys(nil, words(tt.args))
		var got []string
		for _, k := range keys {
			got = append(got, string(k))
		}
		if ok != tt.ok || strings.Join(got, " ") != tt.keys {
			t.Errorf("wrong keys for %s: %q, ok = %v", tt.args, got, ok)
		}
	}
}

// Each field of a signature is recovered, whichever others are present.
func TestClientInfoAttachedToCallRoundTrips(t *testing.T) {
	for _, tt := range []struct{ name, user, mark, sender string }{
		{"", "", "", "1.2.3.4:5"},
		{"joe", "", "", "1.2.3.4:5 joe"},
		{"", "ann", "", "1.2.3.4:5"},
		{"joe", "", "m1", "1.2.3.4:5 joe"},
		{"joe", "ann", "m1", "1.2.3.4:5 joe"},
	} {
		c := Call{Client: new(Signature("1.2.3.4:5", tt.name, tt.user, tt.mark))}
		if c.Sender() != tt.sender || c.User() != tt.user || c.TrackingID() != tt.mark {
			t.Errorf("signature of %+v decodes to sender %q, user %q, tracking id %q", tt, c.Sender(), c.User(), c.TrackingID())
		}
	}
	if c := (Call{}); c.Sender()+c.User()+c.TrackingID() != "" {
		t.Error("unsigned call has a sender, user or tracking id")
	}
}
