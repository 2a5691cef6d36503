package resp

import "testing"

// Callers compare Int without checking Kind, so an error must never look like a number.
func TestOutageIsNoNumber(t *testing.T) {
	v := Outage("CLUSTERDOWN no quorum")
	if !v.IsError() || !v.IsOutage() || v.Int != 0 || Err(v.Str).IsOutage() {
		t.Errorf("got %+v, want an error that differs from Err only by its mark", v)
	}
}
