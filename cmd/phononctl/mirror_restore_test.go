//go:build unix

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
)

// mirroredCluster is a cluster with one node per region, whose first region has a mirror.
type mirroredCluster struct {
	*proctest.Node
	t       *testing.T
	cluster *proctest.Cluster
}

func startMirrored(t *testing.T, target, settings string, regions ...string) mirroredCluster {
	o := proctest.Options{Config: fmt.Sprintf("mirror: {%s: {addresses: [%q], %s}}\n", regions[0], target, settings)}
	for _, name := range regions {
		o.Regions = append(o.Regions, proctest.Region{Name: name, Nodes: 1})
	}
	c := startCluster(t, o)
	return mirroredCluster{c.Nodes()[0], t, c}
}

func (c mirroredCluster) ctl(args ...string) string {
	c.t.Helper()
	code, stdout, stderr := run(append([]string{"--addr", c.RESP}, args...)...)
	if code != exitOK {
		c.t.Fatalf("%s: exit code %d\n%s\n%s", args, code, stdout, stderr)
	}
	return stdout
}

func (c mirroredCluster) awaitStatus(want string) {
	c.t.Helper()
	mustSucceed(c.t, proctest.Within(c.t.Context(), proctest.Timeout, func() error {
		if got := c.ctl("-o", "json", "mirror", "status"); !strings.Contains(got, want) {
			return fmt.Errorf("the mirror's status lacks %q: %s", want, got)
		}
		return nil
	}))
}

// fillAndBackUp writes keys, backs them up, and then adds the key "later.1".
func (c mirroredCluster) fillAndBackUp(target string) (file string) {
	mustSucceed(c.t, c.Fill(5000, func(i int) (string, string) {
		return fmt.Sprint("user.", i), strings.Repeat("x", 500)
	}))
	file = filepath.Join(c.t.TempDir(), "backup")
	c.ctl("backup", file)
	callOK(c.t, c.RESP, "SET", "later.1", "7")
	waitForCopy(c.t, target, 0, "later.1")
	c.ctl("mirror", "verify")
	return file
}

func callOK(t *testing.T, addr string, args ...string) {
	t.Helper()
	if v, err := proctest.Call(addr, args...); err != nil || v.IsError() {
		t.Fatalf("%s: %v %v", args, v, err)
	}
}

// watchDeletions returns a function that checks that the target has deleted "later.1" and nothing else since. Unlike
// a reader that polls, keyspace events cannot miss a short gap.
func watchDeletions(t *testing.T, target string) (check func()) {
	const channel = "__keyevent@0__:del"
	callOK(t, target, "CONFIG", "SET", "notify-keyspace-events", "Eg")
	conn, err := proctest.Dial(target)
	mustSucceed(t, err)
	t.Cleanup(func() { conn.Close() })
	_, err = conn.Must("SUBSCRIBE", channel)
	mustSucceed(t, err)
	return func() {
		t.Helper()
		callOK(t, target, "PUBLISH", channel, "end")
		for _, want := range []string{"later.1", "end"} {
			v, err := conn.Wait(t.Context())
			mustSucceed(t, err)
			if got := v.Elems[2].Str; got != want {
				t.Fatalf("next deletion in the mirror = %q, want %q", got, want)
			}
		}
	}
}

func TestMirrorKeepsKeysDuringInPlaceRestore(t *testing.T) {
	t.Parallel()
	target := proctest.RunRedis(t)
	c := startMirrored(t, target, "", "east")
	file := c.fillAndBackUp(target)
	check := watchDeletions(t, target)
	c.ctl("restore", "--replace", "--save", "none", file)
	c.ctl("mirror", "verify")
	check()
}

func TestRestoreKeepsNewerKeysOfMirrorAndSaysSo(t *testing.T) {
	t.Parallel()
	target, file := proctest.RunRedis(t), filepath.Join(t.TempDir(), "backup")
	old := startMirrored(t, target, "", "east")
	callOK(t, old.RESP, "SET", "earlier.1", "7")
	old.ctl("backup", file)
	callOK(t, old.RESP, "SET", "later.1", "7")
	waitForCopy(t, target, 0, "later.1")
	mustSucceed(t, old.cluster.Close())

	c := startMirrored(t, target, "", "east")
	c.awaitStatus("already mirrors")
	expect(t, "", "--addr "+c.RESP+" restore "+file, exitOK,
		"The Redis "+target+" of region east is unchanged", "phononctl mirror resync east")
	c.awaitStatus("may hold the only copy")
	callOK(t, c.RESP, "PHONON.MIRROR", "RESYNC") // it names no region, and so confirms nothing
	asked := time.Now()
	mustSucceed(t, proctest.Within(t.Context(), proctest.Timeout, func() error {
		waited := time.Since(asked).Milliseconds()
		v, err := proctest.Call(c.RESP, "PHONON.MIRROR", "STATUS")
		if err != nil || v.Elems[0].Field("error_ms").Int >= waited {
			return fmt.Errorf("the mirror has not tried again: %v", err)
		}
		if state := v.Elems[0].Field("state").Str; state != "refused" {
			t.Errorf("the state is %s, want refused", state)
		}
		return nil
	}))
	waitForCopy(t, target, 0, "later.1")
}

//test:long
func TestMirrorFollowsRestoreIntoNewCluster(t *testing.T) {
	t.Parallel()
	target := proctest.RunRedis(t)
	first := startMirrored(t, target, "", "east")
	file := first.fillAndBackUp(target)
	check := watchDeletions(t, target)

	practice := startMirrored(t, target, "", "east")
	practice.ctl("restore", "--replace", "--save", "none", file)
	practice.awaitStatus("may hold the only copy")
	practice.ctl("mirror", "resync", "east", "--yes")
	practice.awaitStatus("still writes to it")
	first.ctl("mirror", "verify")
	mustSucceed(t, first.cluster.Close())

	practice.ctl("backup", file) // its cluster id is not the one in the mirror
	last := startMirrored(t, target, "", "north", "south")
	last.ctl("restore", file)
	last.ctl("mirror", "resync", "north", "--yes")
	last.ctl("mirror", "verify")
	check()
	callOK(t, last.RESP, "SET", "new.1", "7")
	waitForCopy(t, target, 0, "new.1")
}

func TestMirrorReloadsPassword(t *testing.T) {
	t.Parallel()
	target, file := proctest.RunRedis(t), filepath.Join(t.TempDir(), "password")
	setPassword := func(password string) {
		callOK(t, target, "ACL", "SETUSER", "mirror", "on", "resetpass", ">"+password, "~*", "+@all")
		mustSucceed(t, os.WriteFile(file, []byte(password), 0o600))
	}
	setPassword("old")
	c := startMirrored(t, target, fmt.Sprintf("username: mirror, password_file: %q", file), "east")
	c.ctl("mirror", "verify")
	setPassword("new")
	callOK(t, target, "CLIENT", "KILL", "USER", "mirror")
	mustSucceed(t, c.Signal(syscall.SIGHUP))
	callOK(t, c.RESP, "SET", "k.1", "7")
	waitForCopy(t, target, 0, "k.1")
}
