package grouptest

import (
	"context"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/scripts"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// LineScripts is a test script engine. Each line is a command or "sleep DURATION". KEYS[1] stands for the key,
// and $ for the previous reply. A script returns its last reply.
type LineScripts struct{}

// Compile implements [scripts.Engine].
func (LineScripts) Compile(_, text string) resp.Value {
	if text == "" {
		return resp.Err("ERR nothing to run")
	}
	return resp.Value{}
}

// Flags implements [scripts.Engine].
func (LineScripts) Flags(text string) scripts.Flags {
	return scripts.Flags{
		Declared: strings.HasPrefix(text, "#"),
		NoWrites: strings.HasPrefix(text, "#readonly"),
		AllowOOM: strings.HasPrefix(text, "#oom"),
	}
}

// KilledReply is the reply of a script that was killed.
const KilledReply = "ERR Script killed by user with SCRIPT KILL..."

// ReleaseScript is a placeholder text that the test engine treats as redis-py's lock release script.
const ReleaseScript = "release it if it is mine"

// LockScript implements [scripts.Engine].
func (LineScripts) LockScript(_, text string) string {
	if text == ReleaseScript {
		return fsm.LockScripts()[1]
	}
	return ""
}

// Function implements [scripts.Engine].
func (LineScripts) Function(string) (f scripts.Function, ok bool) { return f, false }

// Refresh implements [scripts.Engine].
func (LineScripts) Refresh(done func()) { done() }

func (LineScripts) run(
	ctx context.Context,
	_ string,
	call func([][]byte) resp.Value,
	_, text string,
	keys, argv [][]byte,
) (reply resp.Value) {
	if text == ReleaseScript {
		reply = call([][]byte{[]byte("GET"), keys[0]})
		switch {
		case reply.IsError():
			return reply
		case reply.Str != string(argv[0]):
			return resp.Int(0)
		}
		return call([][]byte{[]byte("DEL"), keys[0]})
	}
	for line := range strings.Lines(text) {
		var args [][]byte
		for word := range strings.FieldsSeq(line) {
			word = strings.NewReplacer("KEYS[1]", string(append(keys, nil)[0]), "$", reply.Str).Replace(word)
			args = append(args, []byte(word))
		}
		switch {
		case strings.HasPrefix(line, "#"):
		case string(args[0]) == "sleep":
			d, err := time.ParseDuration(string(args[1]))
			if err != nil {
				return resp.Err("ERR " + err.Error())
			}
			select {
			case <-time.After(d):
			case <-ctx.Done():
				return resp.Err("ERR " + context.Cause(ctx).Error())
			}
		default:
			reply = call(args)
			if reply.IsError() {
				return reply
			}
		}
	}
	return reply
}

// Run implements [scripts.Engine].
func (l LineScripts) Run(
	ctx context.Context,
	user string,
	call func([][]byte) resp.Value,
	sha, text string,
	keys, argv [][]byte,
) (reply resp.Value, complete bool) {
	reply = l.run(ctx, user, call, sha, text, keys, argv)
	return reply, ctx.Err() == nil
}

// RunScripted is [Run] with three voters that can run scripts.
func RunScripted(t *testing.T, test func(r *Harness)) {
	t.Helper()
	Run(t, func(r *Harness) {
		r.Configure = func(cfg *group.Config) { cfg.Scripts.Engine = LineScripts{} }
		r.Heartbeats = true
		r.OpenAll()
		test(r)
	}, "a", "b", "c")
}

// Evaluate submits a request with scripts.
func (r *Replica) Evaluate(req oplog.Request) <-chan Result {
	done := make(chan Result, 2)
	r.Scripts().Submit(req, false, sendTo(done))
	return done
}

// EvaluateAsOtherProposer is like Evaluate but uses a separate proposer ID, so that the replica's later
// requests do not acknowledge this one while it runs.
func (r *Replica) EvaluateAsOtherProposer(calls ...command.Call) <-chan Result {
	r.Harness.T.Helper()
	const proposerID = 1 << 40
	if err := r.register(proposerID); err != nil {
		r.Harness.T.Fatal(err)
	}
	return r.Evaluate(oplog.Request{Kind: oplog.Run, ProposerID: proposerID, Seq: 1, Acked: 1, Calls: calls})
}

// Eval runs a script with one key.
func (r *Replica) Eval(text, key string) Result {
	return <-r.Evaluate(r.Request(Call("EVAL", text, "1", key)))
}
