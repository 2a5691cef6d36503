//go:build unix

package main

import (
	"bytes"
	"strings"
	"testing"

	"phonond/client"
	"phonond/cmd/phononctl/backup"
	"phonond/scripts/harness/proctest"
)

// startWithOperator starts a node with an optional resp.password, and returns a job of the user root.
func startWithOperator(t *testing.T, password string) (j *backup.Job, addr string) {
	o := proctest.Options{Regions: []proctest.Region{{Name: "east", Nodes: 1}}, Password: password}
	if password != "" {
		o.Flags = []string{"--resp-password", password}
	}
	addr = startCluster(t, o).Nodes()[0].RESP
	login := func(user, password string) *backup.Job {
		c, err := client.New(client.Config{Addrs: []string{addr}, Username: user, Password: password})
		mustSucceed(t, err)
		t.Cleanup(func() { c.Close() })
		return &backup.Job{Client: backup.ClientOf(c)}
	}
	setUser(t, login("", password), "root on >pw ~* &* +@all")
	return login("root", "pw"), addr
}

func setUser(t *testing.T, j *backup.Job, rules string) {
	t.Helper()
	args := []any{"ACL", "SETUSER"}
	for rule := range strings.FieldsSeq(rules) {
		args = append(args, rule)
	}
	_, err := j.Client.Do(t.Context(), args...)
	mustSucceed(t, err)
}

// The default user's stored rules say nopass even if resp.password protects it.
func TestRestoreKeepsDefaultUserProtected(t *testing.T) {
	t.Parallel()
	protected, _ := startWithOperator(t, backupPassword)
	open, _ := startWithOperator(t, "")
	to, addr := startWithOperator(t, "")
	for _, tt := range []struct {
		from          *backup.Job
		present, says string
	}{
		{protected, "off", "resp.password"},
		{protected, "on >" + backupPassword, "resp.password"},
		{open, "on >other", "needs no password"},
	} {
		setUser(t, tt.from, "default -flushall")
		var file bytes.Buffer
		_, err := tt.from.Create(t.Context(), &file)
		mustSucceed(t, err)
		setUser(t, to, "default "+tt.present)
		r, _, err := to.Restore(t.Context(), bytes.NewReader(file.Bytes()))
		mustSucceed(t, err)
		if s := r.Applied.Skipped; len(s) != 1 || !strings.Contains(s[0].Reason, tt.says) {
			t.Errorf("default %s: skipped %v, want %q", tt.present, s, tt.says)
		}
		if v, err := proctest.Call(addr, "GET", "k"); !strings.HasPrefix(v.Str, "NOAUTH") {
			t.Errorf("default %s: GET without a password = %v, %v", tt.present, v, err)
		}
	}
}
