//go:build unix

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"phonond/client"
	"phonond/scripts/harness/proctest"
)

// backupHarness is a one-node cluster with some keys, and a backup of them.
type backupHarness struct {
	*testing.T
	dir, addr string
	conn      *proctest.Conn
	good      []byte // contents of a valid backup file
}

const backupPassword = "secret"

// Each failure must explain itself and lose neither keys nor files.
//
//test:long
func TestBackupAndRestoreFailuresLoseNoData(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	r := &backupHarness{T: t, dir: t.TempDir()}
	t.Setenv("PHONONCTL_PASSWORD", backupPassword)
	r.start()
	mustSucceed(t, os.CopyFS(r.dir, os.DirFS("backup/testdata")))
	t.Chdir(r.dir)
	r.do("SET", "long", strings.Repeat("x", 100_000))
	r.do("RPUSH", "list", "a", "b")
	r.ctl(exitOK, "", "backup", "good")
	var err error
	r.good, err = os.ReadFile("good")
	if err != nil {
		t.Fatal(err)
	}
	for name, test := range map[string]func(*backupHarness){
		"files to read":         (*backupHarness).filesToRead,
		"files to write":        (*backupHarness).filesToWrite,
		"passwords":             (*backupHarness).passwords,
		"interrupted backup":    (*backupHarness).interruptedBackup,
		"interrupted restore":   (*backupHarness).interruptedRestore,
		"two restores":          (*backupHarness).twoRestores,
		"restore in place":      (*backupHarness).restoreInPlace,
		"files to keep":         (*backupHarness).filesToKeep,
		"two restores in place": (*backupHarness).twoRestoresInPlace,
		"prefixes":              (*backupHarness).prefixes,
		"users":                 (*backupHarness).users,
		"omitted users":         (*backupHarness).omittedUsers,
		"aggregators":           (*backupHarness).aggregators,
		"resources in use":      (*backupHarness).resourcesInUse,
		"not empty":             (*backupHarness).notEmpty,
		"no keys":               (*backupHarness).noKeys,
		"survival goal":         (*backupHarness).survivalGoal,
		"verdict":               (*backupHarness).verdict,
		"golden files":          (*backupHarness).goldenFiles,
	} {
		t.Run(name, func(t *testing.T) {
			sub := *r
			sub.T = t
			test(&sub)
			if v := sub.do("LRANGE", "list", "0", "-1"); len(v) != 2 {
				t.Errorf("the list has %q", v)
			}
			if parts, err := filepath.Glob("*.part-*"); err != nil || len(parts) > 0 {
				t.Errorf("files are left: %q, %v", parts, err)
			}
		})
	}
}

func (r *backupHarness) start() {
	r.Helper()
	c := startCluster(r.T, proctest.Options{
		Regions:  []proctest.Region{{Name: "a", Nodes: 1}},
		Password: backupPassword,
		Flags:    []string{"--resp-password", backupPassword},
	})
	var err error
	r.addr = c.Nodes()[0].RESP
	r.conn, err = c.Nodes()[0].Dial()
	if err != nil {
		r.Fatal(err)
	}
	r.Cleanup(func() { r.conn.Close() })
}

// do sends a command and returns the elements of the reply.
func (r *backupHarness) do(args ...string) (list []string) {
	r.Helper()
	v, err := r.conn.Must(args...)
	mustSucceed(r.T, err)
	for _, e := range v.Elems {
		list = append(list, e.Str)
	}
	return list
}

// ctl runs phononctl and checks its exit code and standard error.
func (r *backupHarness) ctl(code int, wantText string, args ...string) {
	r.Helper()
	got, _, stderr := run(append([]string{"--addr", r.addr}, args...)...)
	r.check(code, wantText, got, stderr, args)
}

func (r *backupHarness) check(code int, wantText string, got int, stderr string, args []string) {
	r.Helper()
	if got != code || !strings.Contains(stderr, wantText) {
		r.Errorf("%q: exit code %d, want %d and %q\n%s", args, got, code, wantText, stderr)
	}
}

func (r *backupHarness) write(name string, parts ...[]byte) {
	r.Helper()
	mustSucceed(r.T, os.WriteFile(name, bytes.Join(parts, nil), 0o600))
}

func (r *backupHarness) filesToRead() {
	half := len(r.good) / 2
	r.write("empty")
	r.write("cut", r.good[:half])
	r.write("longer", r.good, []byte("\n"))
	r.write("damaged", r.good[:half], []byte("?"), r.good[half+1:])
	r.write("newer", r.good[:4], []byte{99}, r.good[5:])
	r.write("other", []byte("some text"))
	r.write("rdb", []byte("REDIS0010"))
	r.write("packed", []byte("BZh91AY"))
	r.socket("socket")
	for name, wantText := range map[string]string{
		"empty":   "it is empty\nUse another copy",
		"cut":     "truncated after",
		"longer":  "trailing data",
		"damaged": "corrupt near byte",
		"newer":   "use a newer release",
		"other":   "unrecognized file header",
		"rdb":     "phononctl import",
		"packed":  "unpack it first",
		".":       "is a directory",
		"socket":  "is not a regular file",
		"missing": "no such file",
		"good":    "use \"phononctl restore --replace\": it first saves them",
	} {
		r.ctl(exitFailed, wantText, "restore", name)
		if name != "good" {
			r.ctl(exitFailed, wantText, "backup", "verify", name)
			r.ctl(exitFailed, wantText, "restore", "--replace", name)
		}
	}
	r.ctl(exitFailed, "no restore is under way", "restore", "--cancel")
}

// socket creates a special file, which like /dev/null must not be replaced.
func (r *backupHarness) socket(name string) {
	r.Helper()
	ln, err := net.Listen("unix", name)
	mustSucceed(r.T, err)
	r.Cleanup(func() { ln.Close() })
}

func (r *backupHarness) filesToWrite() {
	r.socket("pipe")
	for name, wantText := range map[string]string{
		".":            "is a directory",
		"pipe":         "is not a regular file",
		"":             "the file name is empty",
		"missing/file": "in the directory missing: no such file",
	} {
		r.ctl(exitFailed, wantText, "backup", name)
	}
	if info, err := os.Stat("pipe"); err != nil || info.Mode().IsRegular() {
		r.Errorf("the socket was replaced: %v", err)
	}

	r.write("target", r.good)
	mustSucceed(r.T, os.Symlink("target", "link"))
	r.runWithFullDisk("backup", "link")
	if b, err := os.ReadFile("target"); err != nil || !bytes.Equal(b, r.good) {
		r.Errorf("the old file has %.20q, %v", b, err)
	}
	r.ctl(exitOK, "", "backup", "link")
	r.ctl(exitOK, "", "backup", "verify", "target")

	near, far, err := os.Pipe()
	mustSucceed(r.T, err)
	near.Close()
	defer far.Close()
	r.runProcess(far, "write to stdout: broken pipe", "exec \"$0\" \"$@\"", "backup", "-")
}

// runWithFullDisk runs phononctl with a file size limit of a few KiB, to simulate a full disk.
func (r *backupHarness) runWithFullDisk(args ...string) {
	r.Helper()
	r.runProcess(nil, "file too large", "ulimit -f 8; exec \"$0\" \"$@\"", args...)
}

// runProcess runs phononctl as a separate process through a shell script, and checks that it fails with the given
// text.
func (r *backupHarness) runProcess(stdout *os.File, wantText, script string, args ...string) {
	r.Helper()
	phononctl := linkPhononctl(r.T)
	var stderr strings.Builder
	cmd := exec.Command("sh", append([]string{"-c", script, phononctl, "--addr", r.addr}, args...)...)
	cmd.Stderr = &stderr
	if stdout != nil {
		cmd.Stdout = stdout
	}
	mustSucceed(r.T, cmd.Start())
	r.check(exitFailed, wantText, code(cmd), stderr.String(), args)
}

func (r *backupHarness) passwords() {
	r.ctl(exitFailed, "Give the password in PHONONCTL_PASSWORD", "--password", "wrong", "backup", "good")
	r.ctl(exitFailed, "Give the password in PHONONCTL_PASSWORD", "--user", "nobody", "restore", "good")
	if b, err := os.ReadFile("good"); err != nil || !bytes.Equal(b, r.good) {
		r.Errorf("the old backup has changed: %v", err)
	}
}

// interceptRequest runs phononctl and calls f just before the first request containing word reaches the node. f may
// cancel the context, like ctrl-C.
func (r *backupHarness) interceptRequest(word string, f func(cancel func()), args ...string) (code int, stderr string) {
	r.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var once sync.Once
	addr := r.proxy(func(request []byte) {
		if bytes.Contains(request, []byte("\r\n"+word+"\r\n")) {
			once.Do(func() { f(cancel) })
		}
	})
	var out, complaints bytes.Buffer
	a := &app{stdout: &out, stderr: &complaints}
	return a.execute(ctx, append([]string{"--addr", addr}, args...)), complaints.String()
}

// proxy starts a proxy to the node that calls see before forwarding each request.
func (r *backupHarness) proxy(see func(request []byte)) (addr string) {
	r.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	mustSucceed(r.T, err)
	r.Cleanup(func() { ln.Close() })
	go func() {
		for {
			near, err := ln.Accept()
			if err != nil {
				return
			}
			far, err := net.Dial("tcp", r.addr)
			if err != nil {
				near.Close()
				return
			}
			go func() { io.Copy(near, far); near.Close() }()
			go func() {
				defer far.Close()
				for b := make([]byte, 1<<20); ; {
					n, err := near.Read(b)
					if err != nil {
						return
					}
					see(b[:n])
					far.Write(b[:n])
				}
			}()
		}
	}()
	return ln.Addr().String()
}

func (r *backupHarness) interruptedBackup() {
	args := []string{"backup", "good"}
	code, stderr := r.interceptRequest("READ", func(cancel func()) { cancel() }, args...)
	r.check(exitFailed, "interrupted: no backup was written", code, stderr, args)
	if b, err := os.ReadFile("good"); err != nil || !bytes.Equal(b, r.good) {
		r.Errorf("the old backup has changed: %v", err)
	}
}

func (r *backupHarness) interruptedRestore() {
	r.do("FLUSHALL")
	args := []string{"restore", "good"}
	code, stderr := r.interceptRequest("LOAD", func(cancel func()) { cancel() }, args...)
	r.check(exitFailed, "Run the same command again", code, stderr, args)
	if strings.Contains(stderr, client.ErrUnknownOutcome.Error()) || strings.Contains(stderr, "before you retry") {
		r.Errorf("stderr has contradictory advice:\n%s", stderr)
	}
	// a backup of the partial restore would overwrite the good one
	r.ctl(exitFailed, "a backup is being restored", "backup", "good")
	r.ctl(exitOK, "", "restore", "--cancel")
	r.ctl(exitOK, "", "restore", "good")
}

// twoRestores checks that the later of two restores wins, and that the earlier one does not advise a retry.
func (r *backupHarness) twoRestores() {
	r.do("FLUSHALL")
	args := []string{"restore", "good"}
	code, stderr := r.interceptRequest("LOAD", func(func()) { r.ctl(exitOK, "", args...) }, args...)
	r.check(exitFailed, "superseded by another restore", code, stderr, args)
	if strings.Contains(stderr, "Run the same command again") {
		r.Errorf("the first restore advises to run it again, which would delete the keys of the second restore:\n%s", stderr)
	}
}

// restoreInPlace checks that the previous keys are saved to a file from which they can be restored.
func (r *backupHarness) restoreInPlace() {
	r.do("SET", "user:1", "new")
	r.ctl(exitUsage, "", "restore", "--prefix", "user:", "good")
	r.ctl(exitFailed, "the cluster is unchanged", "restore", "--replace", "--save", "missing/file", "good")
	r.ctl(exitFailed, "cannot create a file", "restore", "--replace", "--dry-run", "--save", "missing/file", "good")
	r.ctl(exitOK, "", "restore", "--replace", "--dry-run", "good")
	args := []string{"restore", "--replace", "--save", "before", "good"}
	for _, word := range []string{"STAGE", "FENCE"} {
		code, stderr := r.interceptRequest(word, func(cancel func()) { cancel() }, args...)
		r.check(exitFailed, "the cluster is unchanged: interrupted", code, stderr, args)
	}
	code, stderr := r.interceptRequest("COMMIT", func(cancel func()) { cancel() }, args...)
	r.check(exitFailed,
		"will complete the restore; phononctl status shows when it is done. To undo it afterwards: "+
			"phononctl restore --replace before",
		code, stderr, args)
	if err := proctest.Until(r.Context(), func() error {
		if v, err := r.conn.Must("PHONON.RESTORE", "STATE"); err != nil || v.Elems[1].Str != "" {
			return fmt.Errorf("the restore is under way: %+v, %v", v, err)
		}
		return nil
	}); err != nil {
		r.Fatal(err)
	}
	r.ctl(exitOK, "", "restore", "--replace", "before")
	if v, err := r.conn.Must("GET", "user:1"); err != nil || v.Str != "new" {
		r.Errorf("GET user:1 after undoing the restore = %+v, %v; want new", v, err)
	}
	r.ctl(exitOK, "saved the previous keys to", "restore", "--replace", "--prefix", "user:", "good")
	if v, err := r.conn.Must("EXISTS", "user:1"); err != nil || v.Int != 0 {
		r.Errorf("the key was not deleted: %+v, %v", v, err)
	}
	r.ctl(exitOK, "", "restore", "--replace", "--save", "none", "good")
	if files, err := filepath.Glob("before-restore-*.backup"); err != nil || len(files) != 2 {
		r.Errorf("saved backups = %q, %v; want 2", files, err)
	}
}

// filesToKeep checks that --save never overwrites an existing backup.
func (r *backupHarness) filesToKeep() {
	r.write("older", []byte("another backup"))
	r.write("linked", r.good)
	mustSucceed(r.T, errors.Join(os.Symlink("linked", "soft"), os.Link("linked", "hard")))
	for _, name := range []string{"linked", "./linked", "soft", "hard"} {
		r.ctl(exitFailed, "is the backup being restored, so nothing was done", "restore", "--replace", "--save", name,
			"linked")
	}
	r.ctl(exitFailed, "already exists", "restore", "--replace", "--save", "older", "linked")
	// an empty --prefix comes from a script with an unset variable
	for _, replace := range []string{"--replace", "--dry-run"} {
		r.ctl(exitUsage, "--prefix is empty", "restore", replace, "--replace", "--save", "none", "--prefix", "", "linked")
	}
	for name, want := range map[string][]byte{"older": []byte("another backup"), "linked": r.good, "hard": r.good} {
		if b, err := os.ReadFile(name); err != nil || !bytes.Equal(b, want) {
			r.Errorf("%s has changed: %v", name, err)
		}
	}
}

// twoRestoresInPlace checks that the later of two in-place restores wins, and that the earlier one does not
// advise undoing it.
func (r *backupHarness) twoRestoresInPlace() {
	args := []string{"restore", "--replace", "--save", "none", "good"}
	for _, word := range []string{"STAGE", "FENCE", "COMMIT"} {
		code, stderr := r.interceptRequest(word, func(func()) { r.ctl(exitOK, "", args...) }, args...)
		r.check(exitFailed, "another restore has taken over", code, stderr, args)
		if !strings.Contains(stderr, "this command has changed nothing") || strings.Contains(stderr, "again") {
			r.Errorf("superseded before %s: stderr = \n%s", word, stderr)
		}
	}
}

// prefixes checks that a glob pattern given as --prefix is rejected before clients are shut out of any key.
func (r *backupHarness) prefixes() {
	args := []string{"restore", "--replace", "--save", "none", "--prefix", "li*", "good"}
	code, stderr := r.interceptRequest("FENCE", func(func()) { r.Error("keys were fenced") }, args...)
	r.check(exitFailed, `neither the backup nor the cluster has a key that begins with "li*"`, code, stderr, args)

	r.do("SET", "user:1", "new") // this key is not in the backup
	code, stdout, stderr := run("--addr", r.addr, "restore", "--replace", "--save", "before-users", "--prefix", "user:",
		"-o", "json", "good")
	if code != exitOK || !strings.Contains(stdout, `"saved": "before-users"`) {
		r.Errorf("exit code %d\n%s%s", code, stdout, stderr)
	}
	r.do("FLUSHALL")
	r.write("nothing")
	r.ctl(exitOK, "", "backup", "nothing")
	code, stdout, _ = run("--addr", r.addr, "restore", "--replace", "--dry-run", "-o", "json", "nothing")
	if code != exitPartial || !strings.Contains(stdout, `"places": []`) {
		r.Errorf("exit code %d\n%s", code, stdout)
	}
	r.ctl(exitOK, "", "restore", "good")
}

// aggregators checks that an idle aggregator gets its own advice, and that following it restores the aggregator.
func (r *backupHarness) aggregators() {
	r.do("AGG.DECLARE", "views", "n", "sum")
	r.ctl(exitOK, "", "backup", "aggregator")
	restore := "restore --replace --save none aggregator --addr " + r.addr
	expect(r.T, "", restore, exitOK, `already has them: 1, such as ["views"]`, "AGG.FORGET", "!in use", "!clients hold")
	expect(r.T, "", restore+" -o json", exitOK, `"skipped": [ "views" ]`, "!Aggregators")
	r.do("AGG.FORGET", "views")
	expect(r.T, "", restore, exitOK, "!not restored")
	r.do("AGG.INFO", "views") // fails unless the aggregator is back
	r.do("FLUSHALL")
	r.ctl(exitOK, "", "restore", "good")
}

func (r *backupHarness) resourcesInUse() {
	c, err := client.New(client.Config{Addrs: []string{r.addr}, Password: backupPassword})
	mustSucceed(r.T, err)
	defer c.Close()
	p, err := c.OpenProcess(r.Context(), client.ProcessOptions{})
	mustSucceed(r.T, err)
	r.do("SET", "cart", "old")
	r.ctl(exitOK, "", "backup", "in-use")
	_, err = p.Reference(r.Context(), "cart")
	mustSucceed(r.T, err)
	for _, format := range []string{"table", "json"} {
		r.ctl(exitPartial, `in use: 1, such as ["cart"]`, "restore", "--replace", "--save", "none", "-o", format, "in-use")
	}
	mustSucceed(r.T, p.Close(r.Context()))
	r.do("FLUSHALL")
	r.ctl(exitOK, "", "restore", "good")
}

func (r *backupHarness) notEmpty() {
	r.do("FLUSHALL")
	for _, count := range []string{"1 key", "2 keys"} {
		r.do("SET", count, "v")
		expect(r.T, "", "restore good --addr "+r.addr, exitFailed, "has "+count+" in region", "--with-users")
	}
	r.ctl(exitOK, "", "restore", "--replace", "--save", "none", "--with-users", "good")
}

func (r *backupHarness) noKeys() {
	r.do("FLUSHALL")
	r.ctl(exitOK, "", "backup", "keyless")
	r.write("backup.conf", []byte("enabled=true\n"))
	r.ctl(exitOK, "", "backup", "--nightly", "backup.conf", "nights") // it has the job's own lock
	nightly, _ := filepath.Glob("nights/*.backup")
	if len(nightly) != 1 {
		r.Fatalf("nightly backups: %q", nightly)
	}
	for _, file := range []string{"keyless", nightly[0]} {
		r.do("FLUSHALL")
		r.ctl(exitPartial, "the backup has no keys: cluster", "restore", "--replace", "--save", "none", file)
		r.ctl(exitPartial, "the backup has no keys: cluster", "restore", file)
		r.ctl(exitOK, "", "restore", "good")
		r.ctl(exitFailed, "--replace would only delete", "restore", "--replace", "--save", "none", file)
	}

	r.do("FLUSHALL")
	r.ctl(exitOK, "", "restore", "--replace", "--save", "undo-to-nothing", "good")
	r.ctl(exitOK, "", "restore", "--replace", "--save", "none", "undo-to-nothing")
	r.ctl(exitOK, "", "restore", "good")
}

func (r *backupHarness) survivalGoal() {
	regions := []proctest.Region{{Name: "a", Nodes: 2}, {Name: "b", Nodes: 2}}
	old := *r
	c := startCluster(r.T, proctest.Options{
		Regions:  regions,
		Password: backupPassword,
		Flags:    []string{"--resp-password", backupPassword, "--survival-goal", "region"},
	})
	old.addr = c.Nodes()[0].RESP
	old.ctl(exitOK, "", "restore", "--replace", "--save", "none", "good")
	old.ctl(exitOK, "", "backup", "regional")

	r.do("FLUSHALL")
	r.ctl(exitPartial, `survival goal node: run "phononctl survive region"`, "restore", "regional")
	r.do("FLUSHALL")
	r.ctl(exitOK, "", "restore", "--keys-only", "regional")
}

func (r *backupHarness) verdict() {
	r.ctl(exitOK, "good is intact", "backup", "verify", "good")
	expect(r.T, "", "backup verify good -o json", exitOK, "!intact")
	r.write("half", r.good[:len(r.good)/2])
	expect(r.T, "", "backup verify half", exitFailed, "!intact")
}

// users checks which kinds of restore bring back the cluster's own deleted users, and that no output has a password
// hash.
func (r *backupHarness) users() {
	r.do("ACL", "SETUSER", "app", "on", ">pw")
	r.ctl(exitOK, "", "backup", "users")
	r.do("CONFIG", "SET", "notify-keyspace-events", "Ex")
	r.ctl(exitOK, "", "backup", "unchanged")
	r.do("FLUSHALL")
	r.ctl(exitOK, "", "restore", "unchanged") // the cluster still has the backup's user and setting
	for flags, want := range map[string]int{
		"":                                   1,
		"--with-users":                       2,
		"--keys-only":                        1,
		"--replace --save none":              1,
		"--replace --save none --with-users": 2,
	} {
		r.do("ACL", "DELUSER", "app")
		r.do("FLUSHALL")
		code, stdout, stderr := run(append([]string{"--addr", r.addr, "-o", "json", "restore", "users"},
			strings.Fields(flags)...)...)
		wantCode := exitOK
		if flags == "" {
			wantCode = exitPartial
		}
		if got := r.do("ACL", "USERS"); code != wantCode || len(got) != want || strings.Contains(stdout+stderr, "#") {
			r.Errorf("restore %s: exit code %d, users %q, want %d\n%s%s", flags, code, got, want, stdout, stderr)
		}
	}
	r.ctl(exitOK, "which only --with-users restores", "restore", "--replace", "--save", "none", "users")
	r.do("ACL", "SETUSER", "app", "on", "resetpass", ">rotated")
	r.do("FLUSHALL")
	r.ctl(exitPartial, `skipped user "app": the backup is of this cluster`, "restore", "users")
	r.do("AUTH", "app", "rotated")
	r.do("AUTH", "default", backupPassword)
	r.do("ACL", "DELUSER", "app")
}

// omittedUsers checks that a backup without the users passes for a complete one nowhere.
func (r *backupHarness) omittedUsers() {
	r.do("ACL", "SETUSER", "saver", "on", ">"+backupPassword, "~*", "+@all", "-acl|list")
	defer r.do("ACL", "DELUSER", "saver")
	lastBackup := func() string {
		_, stdout, _ := run("--addr", r.addr, "-o", "json", "status")
		return regexp.MustCompile(`"last_backup[^,]*`).FindString(stdout)
	}
	before := lastBackup()
	r.ctl(exitPartial, "but not the users", "--user", "saver", "backup", "no-users")
	r.ctl(exitPartial, "but not the users", "backup", "verify", "no-users")
	r.write("nightly.conf", []byte("min_interval=0s\n"))
	r.ctl(exitPartial, "it lacks the users", "--user", "saver", "backup", "--nightly", "nightly.conf", r.TempDir())
	if after := lastBackup(); before == "" || after != before {
		r.Errorf("status has %s, and had %s before", after, before)
	}
}

// goldenFiles restores a stored backup of each format version. The one of version 2 is partial.
func (r *backupHarness) goldenFiles() {
	const partial = `the backup is partial: it lacks group west (keys with the prefix "eu:")`
	r.ctl(exitPartial, partial, "backup", "verify", "v2.backup")
	r.ctl(exitFailed, "--replace would delete what it lacks", "restore", "--replace", "v2.backup")
	r.do("FLUSHALL")
	r.ctl(exitPartial, partial, "restore", "--keys-only", "v2.backup")
	if got := r.do("ACL", "USERS"); len(got) != 1 {
		r.Errorf("users after --keys-only = %q", got)
	}
	for _, tt := range []struct{ file, says string }{
		{"v1.backup", "has no users"}, {"v2.backup", partial}, {"v2.backup", `skipped rule "eu:=west"`},
		{"v2.backup", "the old cluster had another resp.password"},
	} {
		r.do("FLUSHALL")
		r.ctl(map[string]int{"v1.backup": exitOK, "v2.backup": exitPartial}[tt.file], tt.says, "restore", tt.file)
		if got := r.do("MGET", "greeting"); got[0] != "hello" {
			r.Errorf("%s: greeting = %q", tt.file, got)
		}
	}
	if got := r.do("CONFIG", "GET", "set-max-intset-entries"); got[1] != "7" {
		r.Errorf("the restored setting is %q", got)
	}
	r.do("AUTH", "app", "pw")
	r.do("AUTH", "default", backupPassword)
	r.do("ACL", "DELUSER", "app")
	r.do("FLUSHALL")
	r.ctl(exitOK, "", "restore", "good")

	// A restore in place has saved this one, of an empty cluster with the goal region. Restoring it changes the origin
	// of a cluster, which the other cases rely on.
	other := *r
	other.start()
	other.ctl(exitOK, "", "backup", "verify", "v2-undo.backup")
	other.ctl(exitPartial, "phononctl survive region", "restore", "v2-undo.backup")
}
