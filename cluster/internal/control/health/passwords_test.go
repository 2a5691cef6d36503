package health

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestPasswordWarningsIgnoreNodesThatDoNotReport(t *testing.T) {
	for passwords, want := range map[[2]string]string{
		{"", ""}:       "",
		{"x y", "y x"}: "",
		{"x", ""}:      "resp.password is set on a, but not on b",
		{"x", "x y"}:   "a password is accepted by b, but not by a: finish the rotation of resp.password",
		{"x", "y"}: "no password is accepted by all nodes " +
			"(a password is accepted by a, but not by b; a password is accepted by b, but not by a): " +
			"give them the same resp.password",
	} {
		wire, err := json.Marshal(NodeReports{
			"a":        {Passwords: PasswordDigests("id", strings.Fields(passwords[0]))},
			"b":        {Passwords: PasswordDigests("id", strings.Fields(passwords[1]))},
			"starting": {},
		})
		var reports NodeReports
		if err == nil {
			err = json.Unmarshal(wire, &reports)
		}
		if got := strings.Join(reports.PasswordWarnings(), "\n"); err != nil || got != want {
			t.Errorf("%q: got %q, %v; want %q", passwords, got, err, want)
		}
	}
}
