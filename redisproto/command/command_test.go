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
		{spec: Spec{}, args: "ping", ok: true},
		{spec: Spec{FirstKey: 1, LastKey: 1, KeyStep: 1}, args: "get a b", keys: "a", ok: true},
		{spec: Spec{FirstKey: 1, LastKey: -1, KeyStep: 1}, args: "del a b c", keys: "a b c", ok: true},
		{spec: Spec{FirstKey: 1, LastKey: -1, KeyStep: 2}, args: "mset a 1 b 2", keys: "a b", ok: true},
		{spec: Spec{NumKeys: 2}, args: "eval text 2 a b x", keys: "a b", ok: true},
		{spec: Spec{NumKeys: 2}, args: "eval text 0 x", ok: true},
		{spec: Spec{NumKeys: 2}, args: "eval text 3 a b"},
		{spec: Spec{NumKeys: 2}, args: "eval text -1 a"},
		{spec: Spec{NumKeys: 2}, args: "eval text"},
		{
			spec: Spec{FirstKey: 1, LastKey: 1, KeyStep: 1, NumKeys: 2},
			args: "zunionstore to 2 a b weights 1 2",
			keys: "to a b",
			ok:   true,
		},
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
		{sender: "1.2.3.4:5"},
		{name: "joe", sender: "1.2.3.4:5 joe"},
		{user: "ann", sender: "1.2.3.4:5"},
		{name: "joe", mark: "m1", sender: "1.2.3.4:5 joe"},
		{name: "joe", user: "ann", mark: "m1", sender: "1.2.3.4:5 joe"},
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
