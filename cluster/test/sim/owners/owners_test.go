package owners

import (
	"os"
	"strings"
	"testing"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/lab/history"
)

func TestUsersHaveTheManualsRules(t *testing.T) {
	page, err := os.ReadFile("../../../../docs/operate/users.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, rules := range []string{applicationRules, lockClientRules, operatorRules} {
		if !strings.Contains(string(page), "`on >PASSWORD "+rules+"`") {
			t.Errorf("docs/operate/users.md has no user with the rules %s", rules)
		}
	}
}

func openUntil(t time.Duration) *conn { return &conn{openAt: t, closedAt: history.Never} }

func success(sent, returned time.Duration) result {
	return result{Value: resp.OK, sent: sent, returned: returned}
}

func TestSessionLastsAsLongAsEachConnectionThatMayHaveIt(t *testing.T) {
	for name, c := range map[string]struct {
		second result
		want   time.Duration
	}{
		"a later binding replaces the first":  {success(3, 4), 30},
		"a concurrent binding may have lost":  {success(1, 4), 10},
		"an unknown outcome replaces nothing": {result{unknown: true, sent: 3, returned: 4}, 10},
		"a rejection replaces nothing":        {result{Value: errNotSent, sent: 3, returned: 4}, 10},
	} {
		var b binding
		b.request(openUntil(10))(success(0, 2))
		b.request(openUntil(30))(c.second)
		if !b.lasts(c.want+4, 5)() || b.lasts(c.want+5, 5)() {
			t.Errorf("%s: the session does not last for the grace period after %d", name, c.want)
		}
	}
}

func TestAcquisitionAdoptsOnlyFromAConnectionThatWasClosedBefore(t *testing.T) {
	for closedAt, want := range map[time.Duration]bool{11: true, 13: false, history.Never: false} {
		b := binding{acquirers: []*conn{openUntil(30)}}
		b.request(&conn{openAt: 10, closedAt: closedAt})(success(0, 2))
		if b.granted(success(12, 14)) != want || b.lasts(20, 5)() != want {
			t.Errorf("connection closed at %d: want adoption %t", closedAt, want)
		}
	}
}

func TestLossExcusesOnlyTheIDsThatWereInUse(t *testing.T) {
	w := New(Config{})
	w.note(finding{since: 10, at: 20, text: endedEarly, excused: func() bool { return false }})
	for loss, excused := range map[Loss]bool{{1, 9}: false, {1, 11}: true, {19, 30}: true, {21, 30}: false} {
		if violation := w.Check([]Loss{loss}); (violation == "") != excused {
			t.Errorf("loss %v: got violation %q", loss, violation)
		}
	}
}
