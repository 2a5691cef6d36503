package errtext_test

import (
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"phonond/fsm"
	"phonond/fsm/errtext"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

func read(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func TestDigestsBelowLevel6AreThoseOfTheReleases(t *testing.T) {
	golden := read(t, "testdata/log-0.3.0.txt")
	var replies []string
	for _, s := range provokeErrors(t) {
		replies = append(replies, s.reply.Str)
		s.reply = errtext.Released(s.reply)
		rest, ok := strings.CutPrefix(golden, s.String())
		if !ok {
			t.Fatalf("got\n%vbut release 0.3.0 has\n%.200s", s, golden)
		}
		golden = rest
	}
	// No step returns these, so their released texts are repeated here. The first shows only in the digest.
	unprovoked := []string{
		"TRYAGAIN the command changes a key that is read in every region, and was not applied",
		"ERR the lock was taken too often",
		"ERR the replies of this transaction are longer than 16 MiB",
		"TRYAGAIN the region has only a part of its keys, because a backup is being restored",
	}
	for _, d := range errtext.Declarations() {
		if strings.Contains(d.Released, " ") && !slices.ContainsFunc(replies, d.Text.MatchString) &&
			!slices.Contains(unprovoked, d.Released) {
			t.Errorf("no call provokes %q: add one to provokeErrors, and write the golden file again with release 0.3.0", d.Released)
		}
	}
}

// The errors that are not declared in this package, Redis's among them, are hashed as they stand in the source.
func TestUndeclaredErrorsKeepTheirReleasedTexts(t *testing.T) {
	literals := map[string]bool{}
	for _, root := range []string{"..", "../../redisproto/resp"} {
		err := filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
			if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			var s scanner.Scanner
			src := []byte(read(t, path))
			s.Init(token.NewFileSet().AddFile(path, -1, len(src)), src, nil, 0)
			for _, kind, text := s.Scan(); kind != token.EOF; _, kind, text = s.Scan() {
				literals[text] = true
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	for line := range strings.Lines(read(t, "testdata/literals-0.3.0.txt")) {
		line = strings.TrimSpace(line)
		if !literals[line] {
			t.Errorf("%s is gone from the source, but entries below level 6 hash it. To reword the error, declare it in "+
				"fsm/errtext/replies.go with its released text, and only then delete it from literals-0.3.0.txt", line)
		}
	}
}

func TestRewordingKeepsThePrefixAndIsUnambiguous(t *testing.T) {
	all := errtext.Declarations()
	for i, d := range all {
		text := strings.NewReplacer("(?s)^", "", "(.*)", "7", `\`, "").Replace(strings.TrimSuffix(d.Text.String(), "$"))
		if got, want := errtext.Prefixes(resp.Err(text)).Str, errtext.Prefixes(resp.Err(d.Released)).Str; got != want {
			t.Errorf("%q has the prefix %s, but was released with %s", text, got, want)
		}
		for j, other := range all {
			if other.Text.MatchString(text) != (i == j) {
				t.Errorf("%q must match its own declaration and no other; see %v", text, other.Text)
			}
		}
	}
}

func TestTextsThatReleasedProgramsMatchAreKept(t *testing.T) {
	for start, reply := range map[string]resp.Value{
		"ERR too many generations":          errtext.QueueFull,
		"ERR this restore has ended":        fsm.ErrRestoreEnded,
		"ERR this command can be used when": resp.ErrVersionGated,
		"LOADING phonond restores this key from a backup; phononctl status says more": fsm.ErrRestoring,
	} {
		if !strings.HasPrefix(reply.Str, start) {
			t.Errorf("%q must start with %q", reply.Str, start)
		}
	}
	if want := "ERR the group was flushed after this request was prepared"; fsm.ErrFlushed.Str != want {
		t.Errorf("%q must be %q, because nodes compare the whole text", fsm.ErrFlushed.Str, want)
	}
}

func TestNestedErrorsAreReplacedInACopy(t *testing.T) {
	nest := func(v resp.Value) resp.Value { return resp.List(resp.Str("ERR a string"), resp.Pairs(resp.Int(1), v)) }
	v := nest(errtext.OtherLimit(3, 4))
	if got := errtext.Prefixes(v); !reflect.DeepEqual(got, nest(resp.Err("ERR"))) {
		t.Errorf("Prefixes = %v", got)
	}
	if got := errtext.Released(v); !reflect.DeepEqual(got, nest(resp.Err("ERR the semaphore has 3 permits, not 4"))) {
		t.Errorf("Released = %v", got)
	}
	if !reflect.DeepEqual(v, nest(errtext.OtherLimit(3, 4))) {
		t.Errorf("the reply was changed to %v", v)
	}
	plain := nest(resp.OK)
	if n := testing.AllocsPerRun(10, func() { errtext.Released(plain); errtext.Prefixes(plain); errtext.Prefixes(resp.ErrSyntax) }); n > 0 {
		t.Errorf("%v allocations for ordinary replies, want 0", n)
	}
}

// Each run stands for a release that words an error differently.
func TestFromLevel6ReplicasDependOnlyOnAnErrorsPrefix(t *testing.T) {
	type outcome struct {
		digest   uint64
		executed int
	}
	run := func(level, name, text string) outcome {
		defer func(old resp.Value) { errtext.Token = old }(errtext.Token)
		errtext.Token = resp.Err(text)
		m := fsm.New(fsm.Config{Group: "eu", Table: fsm.DataCommands(), ReadReplyBytes: 100})
		calls := slices.Repeat([]command.Call{fsm.Call(name, "k", "x")[0]}, 1000)
		out, err := m.Apply(1, 1, &oplog.Entry{Epoch: 1, Term: 1, Requests: []oplog.Request{
			{Kind: oplog.FromLeader, Calls: fsm.Call(fsm.SetLevel, level)},
			{Kind: oplog.RegisterProposer, ProposerID: 1},
			{Kind: oplog.Run, ProposerID: 1, Seq: 1, Calls: calls},
		}})
		if err != nil || out[2].Replies[0].Str != text {
			t.Fatalf("%s: error %v, or another reply than %q", name, err, text)
		}
		return outcome{m.Digest(), slices.IndexFunc(out[2].Replies, func(v resp.Value) bool { return v.Kind == resp.None })}
	}
	for _, name := range []string{"LOCK.RELEASE", "LOCK.CHECK"} { // writes and reads have separate limits
		short := run("6", name, "ERR short")
		if long := run("6", name, "ERR a text that is much longer"); long != short || short.executed < 1 {
			t.Errorf("%s: %+v and %+v, want the same digest and the same stop at the reply limit", name, short, long)
		}
		if run("6", name, "OTHERPREFIX short") == short {
			t.Errorf("%s: another prefix made no difference", name)
		}
		if run("5", name, "ERR short") == run("5", name, "ERR a text that is much longer") {
			t.Errorf("%s: below level 6, an undeclared text made no difference", name)
		}
	}
}
