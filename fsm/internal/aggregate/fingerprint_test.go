package aggregate

import "testing"

// Two aggregators that count one source into the same table may have different sums.
func TestFingerprintsAreComparedByTheirKeysAlone(t *testing.T) {
	ours, ok := ParseSamples("1:0000000a11112222", "9:0000000b11113333")
	if !ok {
		t.Fatal("a hash with sums is invalid")
	}
	for head, same := range map[string]bool{"1:0000000a44445555": true, "1:0000000a": true, "1:0000000c11112222": false} {
		theirs, _ := ParseSamples(head, "")
		if ours.SharesKeys(theirs) != same || ours.Contradicts(theirs) == same {
			t.Errorf("%s: SharesKeys = %v and Contradicts = %v", head, ours.SharesKeys(theirs), ours.Contradicts(theirs))
		}
	}
	if empty, _ := ParseSamples("1:0000000011110000", ""); empty.SharesKeys(empty) {
		t.Error("an event without keys counts as shared")
	}
}
