package mirrortoredis

import "testing"

func TestFilterSkipsExcludedAndBookkeepingKeys(t *testing.T) {
	t.Parallel()
	payloads := newFilter(dotted, nil)
	all := newFilter([]string{"*"}, []string{"*.tmp"})
	for _, tt := range []struct {
		key           string
		payloads, all bool
	}{
		{"User.123", true, true},
		{"phonon_Update.user.1", true, true},
		{"Session.1.tmp", true, false},
		{"counter", false, true},
		{"User.123.lock", false, false},
		{"phonon_User.123.nodelist", false, false},
		{"phonon_phonon_Update.user.1.refcount", false, false},
		{"phonon_0f8fad5b-d9cb-469f-a165-70867728950e", false, true}, // named like a phonon process's own key, but copied if it is a string
		{"phonon_Update.receipt.1", true, true},
		{"phonon_session", false, true},
		{"phonon.heartbeat", false, false},
		// The mirror's progress hashes. If they passed the filter, one group would delete those of the others.
		{"phonond:mirror:us-east-1", false, false},
		{"phonond:mirror:eu.west:part", false, false},
	} {
		if a, b := payloads.copies(tt.key), all.copies(tt.key); a != tt.payloads || b != tt.all {
			t.Errorf("copies(%q) = %v with include *.* and %v with include *, want %v and %v", tt.key, a, b, tt.payloads, tt.all)
		}
	}
}
