package group_test

import (
	"context"
	"crypto/sha1"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/grouptest"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/scripts"
	"phonond/fsm"
	"phonond/fsm/lineage"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The commands of this test, one per line. SESSION and PROCESS stand for names of the current case.
const (
	serialSetup = `FLUSHALL
		SCRIPT LOAD INNER
		session.put SESSION 60000 name meta client bound 0
		SET string 1
		RPUSH list 1
		SADD set 1
		GEOADD zset 1 1 1
		HSET hash 1 1
		PFADD hll 1
		XADD stream 1-0 1 1
		XGROUP CREATE stream 1 0
		LOCK.ACQUIRE lock 1 60000
		SEM.ACQUIRE semaphore 1 60000 LIMIT 2
		REF.ACQUIRE resource PROCESS
		AGG.DECLARE agg n sum
		AGG.ADD agg SOURCE log EMPTY 1 FIELDS 1 n row 1
		AGG.CLAIM agg PROCESS OPTION SESSION EVERY 1 LEAVE FIELDS 1 n`
	// The other client changes the coordination state, but leaves the tested keys as they were. So their versions
	// reveal nothing.
	serialOther = `LOCK.ACQUIRE free other 60000
		DEL free
		LOCK.ACQUIRE other.lock other 60000
		SEM.ACQUIRE other.semaphore other 60000 LIMIT 2
		REF.ACQUIRE other.resource other
		session.end SESSION closed`
	serialScript = "SET claimed 1 NX PX 60000" // issues a fencing token
	innerScript  = "GET string"                // the script or function of the tested command, if it has one
)

var serialKeys = strings.Fields("free claimed string list set zset hash hll stream lock semaphore resource")

// serialScripts adds a function that runs innerScript.
type serialScripts struct{ grouptest.LineScripts }

func (s serialScripts) Function(name string) (scripts.Function, bool) {
	return scripts.Function{
		Name: name,
		Run: func(ctx context.Context, user string, call func([][]byte) resp.Value, keys, argv [][]byte) (resp.Value, bool) {
			return s.Run(ctx, user, call, "", innerScript, keys, argv)
		},
	}, true
}

// Every command runs behind a slow script, while another client changes the coordination state. Its arguments come
// from its syntax. The replies and the final state must be those of a state machine that runs the same commands one
// at a time, with the other client's before, between or after the two.
//
//test:long
func TestEveryCommandBehindSlowScriptIsSerializable(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	grouptest.Run(t, func(r *grouptest.Harness) {
		r.Configure = func(cfg *group.Config) { cfg.Scripts.Engine = serialScripts{} }
		s := &serialTest{Replica: r.Open("v")}
		r.Leader()
		s.Must("SET", "k", "v")
		synctest.Wait()
		s.Period().Clock -= (24 * time.Hour).Milliseconds() // stops the cluster clock, so that no reply depends on timing
		for _, spec := range clientCommands(grouptest.Table.Specs()) {
			for _, example := range s.examples(spec) {
				s.check(example, oplog.Run, false)
				s.check(example, oplog.Exec, false)
				if !spec.Has(command.NoScript) {
					s.check(example, oplog.Run, true)
				}
			}
		}
		t.Logf("%d cases; only errors for %q", s.cases, s.failing)
		if len(s.failing) > 5 {
			t.Errorf("no valid arguments were found for %d commands: extend placeholders or handWritten", len(s.failing))
		}
	}, "v")
}

// clientCommands returns the commands and subcommands that clients can send.
func clientCommands(specs []*command.Spec) (list []*command.Spec) {
	for _, spec := range specs {
		if len(spec.Subcommands) > 0 {
			list = append(list, clientCommands(spec.Subcommands)...)
		} else if !spec.Has(command.Internal) {
			list = append(list, spec)
		}
	}
	return list
}

type serialTest struct {
	*grouptest.Replica
	cases   int
	names   *strings.Replacer // replaces the variables in commands
	failing []string          // the commands whose examples all get errors
}

// reset prepares the state for a new case.
func (s *serialTest) reset() {
	s.cases++
	s.names = strings.NewReplacer("SESSION", fmt.Sprint("s", s.cases, "@eu"), "INNER", innerScript, "OPTION", "SESSION",
		"EMPTY", "", "PROCESS", fmt.Sprint("p", s.cases),
		"CLUSTER", lineage.Cluster{ID: lineage.Dev, Lineage: lineage.Dev}.String())
	for _, c := range s.calls(serialSetup) {
		if out := <-s.Send(s.Request(c), false); out.Err != nil || out.Replies[0].IsError() {
			s.Harness.T.Fatalf("%q = %+v", c.Args, out)
		}
	}
	synctest.Wait()
}

// calls parses commands. TOKEN stands for the token of the key before it.
func (s *serialTest) calls(lines string) (calls []command.Call) {
	for line := range strings.Lines(lines) {
		args := strings.Fields(line)
		for i := range args {
			args[i] = s.names.Replace(args[i])
			if args[i] == "TOKEN" {
				args[i] = fmt.Sprint(s.tokenOf(args[i-1]))
			}
		}
		calls = append(calls, grouptest.Call(args...))
	}
	return calls
}

func (s *serialTest) tokenOf(key string) uint64 {
	last := s.Machine().LastToken()
	for token := last; token > last-uint64(len(serialKeys)); token-- {
		for _, check := range []string{"LOCK.CHECK", "SEM.CHECK"} {
			if s.Machine().Read(grouptest.Call(check, key, fmt.Sprint(token))).Int == 1 {
				return token
			}
		}
	}
	return last
}

// placeholders holds the arguments for the words of a syntax. Other lower-case words are 1.
var placeholders = map[string]string{
	"key":          "KEY",
	"source":       "KEY",
	"src":          "KEY",
	"resource":     "KEY",
	"destination":  "free",
	"dst":          "free",
	"destkey":      "free",
	"newkey":       "free",
	"token":        "TOKEN",
	"process":      "PROCESS",
	"milliseconds": "60000",
	"cursor":       "0",
	"index":        "0",
	"pattern":      "*",
	"script":       "INNER",
	"sha1":         fmt.Sprintf("%x", sha1.Sum([]byte(innerScript))),
}

// handWritten holds forms that cannot be derived from the syntax.
var handWritten = map[string]string{
	"zlexcount": "KEY - +", "zrangebylex": "KEY - +", "zrevrangebylex": "KEY + -", "zremrangebylex": "KEY - +",
	"geosearch": "KEY FROMMEMBER 1 BYRADIUS 1 km", "geosearchstore": "free KEY FROMMEMBER 1 BYRADIUS 1 km",
	"xgroup|create": "KEY 2 0", "ref.merge": "KEY PROCESS EMPTY payload COMPLETE", "ref.waitlast": "KEY PROCESS OPTION SESSION",
	"agg.declare": "agg m max", "agg.add": "agg SOURCE log 1 2 FIELDS 1 n row 1", "agg.position": "agg log", "agg.info": "agg",
	"agg.claim": "agg PROCESS OPTION SESSION EVERY 1 FIELDS 1 n", "agg.read": "agg TOKEN 0 FIELDS 1 n",
	"agg.reject": "agg TOKEN row error", "agg.done": "agg TOKEN", "agg.forget": "agg log",
	"agg.get":   "agg row FIELDS 1 n",
	"agg.defer": "agg TOKEN error row", "agg.split": "agg TOKEN 0",
	"agg.check": "agg 0 TOKEN", "agg.peek": "agg FIELDS 1 n", "agg.incarnation": "agg", "agg.resolve": "agg REPLAY",
	"agg.bind": "agg store", "agg.sources": "agg", "agg.begin": "agg log 2", "agg.differs": "agg log 1",
	"agg.sample": "agg log 1 1:00000000 00000000", "agg.index": "agg u", "agg.guard": "agg 0 store 0 EMPTY CLUSTER",
	"ref.guard": "KEY 1 0 EMPTY CLUSTER",
}

var optionalArgs = regexp.MustCompile(`\[[^\[\]]*\]`)

// examples returns calls of a command that succeed, each with another reply. If there are none, it returns one that
// fails.
func (s *serialTest) examples(spec *command.Spec) (lines []string) {
	required := spec.Syntax
	for optionalArgs.MatchString(required) {
		required = optionalArgs.ReplaceAllString(required, "")
	}
	name := strings.ReplaceAll(spec.Name, "|", " ")
	form := name
	for word := range strings.FieldsSeq(required) {
		word, _, _ = strings.Cut(strings.Trim(word, "<>()"), "|")
		if value, ok := placeholders[word]; ok {
			word = value
		} else if word == "numkeys" && spec.RunsScript() {
			word = "0"
		} else if word == strings.ToLower(word) {
			word = "1"
		}
		form += " " + word
	}
	if args, ok := handWritten[spec.Name]; ok {
		form = name + " " + args
	}
	forms := []string{form, form + " KEY"}
	if spec.Has(command.SessionAware) {
		forms = append(forms, form+" OPTION SESSION")
	}
	s.reset()
	for i, form := range forms {
		replies := map[string]bool{}
		for _, key := range serialKeys {
			line := strings.ReplaceAll(form, "KEY", key)
			c := s.calls(line)[0]
			if !spec.ArityOK(len(c.Args)) || i == 1 && len(lines) > 0 {
				continue
			}
			reply := applyCalls(s.Harness.T, s.Machine().Preview(), s.calls(serialScript)[0], c)[1]
			if text := fmt.Sprint(reply); !reply.IsError() && !replies[text] && (len(replies) < 2 || spec.Has(command.NoScript)) {
				lines, replies[text] = append(lines, line), true
			}
		}
	}
	if len(lines) > 0 {
		return lines
	}
	s.failing = append(s.failing, spec.Name)
	for len(strings.Fields(form)) < max(spec.Arity, -spec.Arity) {
		form += " 1"
	}
	return []string{strings.ReplaceAll(form, "KEY", "string")}
}

// applyCalls applies calls in one entry, and returns their replies. It replaces a script by its command.
func applyCalls(t *testing.T, m fsm.Machine, calls ...command.Call) []resp.Value {
	calls = slices.Clone(calls)
	for i, c := range calls {
		if c.Spec.RunsScript() {
			calls[i] = grouptest.Call(strings.Fields(innerScript)...)
		}
	}
	e := oplog.Entry{
		Epoch:    m.Epoch(),
		Term:     m.Term(),
		Stamp:    m.Clock(),
		Wall:     m.Clock() + m.Offset(),
		Requests: []oplog.Request{{Kind: oplog.FromLeader, Calls: calls}},
	}
	outcomes, err := m.Apply(m.Index()+1, m.Term(), &e)
	grouptest.Must(t, err)
	return outcomes[0].Replies
}

// check runs a command behind the slow script in one request, or as the script's last command.
func (s *serialTest) check(line string, kind oplog.RequestKind, inScript bool) {
	s.reset()
	t, initial := s.Harness.T, s.Machine().Preview()
	claim, tested, other := s.calls(serialScript)[0], s.calls(line)[0], s.calls(serialOther)
	script := serialScript + "\nsleep 50ms"
	req := s.Request(grouptest.Call("EVAL", script, "0"), tested)
	req.Kind = kind
	if inScript {
		req.Calls = grouptest.OneCall("EVAL", script+"\n"+line, "0")
	}
	slow := s.Send(req, false)
	time.Sleep(2 * grouptest.SlowScript)
	theirs, ours := <-s.Send(oplog.Request{Kind: oplog.FromLeader, Calls: other}, false), <-slow
	if ours.Err != nil || theirs.Err != nil {
		t.Fatalf("%s: %v; the other client: %v", line, ours.Err, theirs.Err)
	}
	synctest.Wait()
	outcome := func(m fsm.Machine, reply resp.Value, others []resp.Value) string {
		if tested.Spec.Has(command.Random) || leadership.IsTimeCommand(tested) {
			reply = resp.Value{Kind: reply.Kind}
		}
		return fmt.Sprintf("reply %v\nother client %v\n%s", reply, others, s.describe(m))
	}
	got, serial := outcome(s.Machine(), ours.Replies[len(ours.Replies)-1], theirs.Replies), []string{}
	for before := range 3 { // how many of the two commands precede the other client's
		if before == 1 && (kind == oplog.Exec || inScript) {
			continue
		}
		m, pair := initial.Preview(), []command.Call{claim, tested}
		replies := applyCalls(t, m, pair[:before]...)
		others := applyCalls(t, m, other...)
		replies = append(replies, applyCalls(t, m, pair[before:]...)...)
		serial = append(serial, outcome(m, replies[1], others))
	}
	if !slices.Contains(serial, got) {
		t.Errorf("%s (request kind %d, in the script: %v) matches no serial order:\n%s\nif the other client is first:\n%s",
			line, kind, inScript, got, serial[0])
	}
}

// describe returns the state that clients can see.
func (s *serialTest) describe(m fsm.Machine) string {
	read := func(db int, args ...string) resp.Value {
		c := grouptest.Call(args...)
		c.DB = db
		return m.Read(c)
	}
	text := fmt.Sprintln("last token", m.LastToken(), read(0, "session.show", s.names.Replace("SESSION")).Kind, read(0, "LOCK.AUDIT"))
	for db := range 2 {
		for _, key := range read(db, "KEYS", "*").Elems {
			for _, name := range []string{"DUMP", "PTTL", "LOCK.INFO", "SEM.INFO", "REF.INFO"} {
				text += fmt.Sprintf("%d %s %s %x\n", db, name, key.Str, sha1.Sum(read(db, name, key.Str).AppendBinary(nil)))
			}
		}
	}
	return text
}
