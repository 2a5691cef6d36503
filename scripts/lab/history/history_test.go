package history

import (
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/respclient"
)

// redisError is an error reply as go-redis returns it.
type redisError string

func (e redisError) Error() string { return string(e) }
func (redisError) RedisError()     {}

func TestClassifyMapsRepliesAndErrorsToOutcomes(t *testing.T) {
	for _, tt := range []struct {
		reply resp.Value
		err   error
		want  Outcome
	}{
		{resp.OK, nil, Answered},
		{resp.Null, nil, Answered},
		{resp.ErrWrongType, nil, Answered},
		{resp.ErrNotInteger, nil, Answered},
		{resp.ErrInternal, nil, Answered}, // an internal error counts as answered: it is a server bug, and no model accepts it
		{resp.Err("MOVED 1 127.0.0.1:1"), nil, Answered},
		{resp.Value{}, nil, Unknown},
		{resp.Err("TIMEOUT outcome unknown: group eu did not answer"), nil, Unknown},
		{resp.Err("CLUSTERDOWN group eu has no leader"), nil, Rejected},
		{resp.Err("TRYAGAIN group eu has too many requests waiting"), nil, Rejected},
		{resp.Err("LOADING phonond is starting"), nil, Rejected},
		{resp.Err("READONLY region fenced"), nil, Rejected},
		{resp.Err("MISCONF the disks of group eu are full"), nil, Rejected},
		{resp.ErrNoScript, nil, Rejected},
		{resp.ErrNoAuth, nil, Rejected},
		{resp.Err("ERR the leader of group eu does not know this command, is it of another version? Nothing was applied"), nil, Rejected},
		{resp.Err("ERR the replies to this pipeline exceed 64 MiB and were dropped"), nil, Unknown},
		{resp.Err("TIMEOUTS"), nil, Answered},
		{resp.Value{}, io.EOF, Unknown},
		{resp.Value{}, &net.OpError{Op: "read", Err: errors.New("reset")}, Unknown},
		{resp.Value{}, &net.OpError{Op: "write", Err: errors.New("reset")}, Unknown},
		{resp.Value{}, fmt.Errorf("client: %w", &net.OpError{Op: "dial", Err: errors.New("refused")}), Rejected},
		{resp.Value{}, fmt.Errorf("no node: %w", ErrNotSent), Rejected},
		{resp.Value{}, redisError("CLUSTERDOWN group eu has no leader"), Rejected},
		{resp.Value{}, redisError("TIMEOUT outcome unknown"), Unknown},
		{resp.Value{}, redisError("WRONGTYPE Operation against"), Answered},
		{resp.Value{}, redisError("redis: nil"), Answered},
	} {
		if got := Classify(tt.reply, tt.err); got != tt.want {
			t.Errorf("Classify(%+v, %v) = %v, want %v", tt.reply, tt.err, got, tt.want)
		}
	}
}

// A reply converted by go-redis has the same canonical text as the raw reply, in RESP2 and RESP3.
func TestConvertedGoRedisRepliesMatchRawReplies(t *testing.T) {
	score := resp.Value{Kind: resp.Double, Str: "3"}
	for _, tt := range []struct {
		command string
		result  any
		err     error
		same    []resp.Value
	}{
		{command: "SET", result: "OK", same: []resp.Value{resp.OK}},
		{command: "GET", err: redisError("redis: nil"), same: []resp.Value{resp.Null, resp.NullArray}},
		{command: "GET", err: redisError("WRONGTYPE x"), same: []resp.Value{resp.Err("WRONGTYPE x")}},
		{command: "INCR", result: int64(5), same: []resp.Value{resp.Int(5)}},
		{command: "SISMEMBER", result: true, same: []resp.Value{resp.Int(1)}},
		{command: "ZINCRBY", result: 3.0, same: []resp.Value{score, resp.Str("3")}},
		{command: "MGET", result: []any{"a", nil}, same: []resp.Value{resp.List(resp.Str("a"), resp.Null)}},
		{
			command: "HGETALL",
			result:  map[any]any{"f": "v", "g": "w"},
			same: []resp.Value{
				resp.Pairs(resp.Str("g"), resp.Str("w"), resp.Str("f"), resp.Str("v")), resp.Strs("f", "v", "g", "w"),
			},
		},
		{
			command: "ZRANGE",
			result:  []any{[]any{"m", 3.0}},
			same:    []resp.Value{resp.TupleList(resp.Str("m"), score), resp.Strs("m", "3")},
		},
		{
			command: "SMEMBERS",
			result:  []any{"b", "a"},
			same:    []resp.Value{{Kind: resp.Set, Elems: []resp.Value{resp.Str("a"), resp.Str("b")}}},
		},
	} {
		v, err := FromRedis(tt.result, tt.err)
		if err != nil {
			t.Errorf("%s: %v", tt.command, err)
		}
		for _, same := range tt.same {
			if got, want := textOf(tt.command, v), textOf(tt.command, same); got != want {
				t.Errorf("%s: converted reply = %s, want %s", tt.command, got, want)
			}
		}
	}
	if _, err := FromRedis(nil, io.EOF); err != io.EOF {
		t.Error("FromRedis converted a connection error to a reply")
	}
	if textOf("LRANGE", resp.Strs("a", "b")) == textOf("LRANGE", resp.Strs("b", "a")) {
		t.Error("textOf ignores the order of a list")
	}
	if textOf("GET", resp.Str("1")) == textOf("GET", resp.Int(1)) || textOf("GET", resp.Str("nil")) == textOf("GET", resp.Null) {
		t.Error("textOf confuses a string with another type")
	}
}

// Virtual time may not advance between two events, but their timestamps must still differ.
func TestRecorderTimestampsAreStrictlyIncreasing(t *testing.T) {
	r := NewRecorder(func() time.Duration { return time.Second })
	for range 2 {
		v, err := r.Do(1, "n", []string{"GET", "k"}, func(args ...string) (resp.Value, error) {
			return resp.Str(args[1]), nil
		})
		if v.Str != "k" || err != nil {
			t.Fatal(v, err)
		}
	}
	ops := r.Ops()
	if !(time.Second <= ops[0].Call && ops[0].Call < ops[0].Return && ops[0].Return < ops[1].Call) {
		t.Errorf("recorded operations are wrong: %v", ops)
	}
}

func TestRecorderTracksOutcomeOfEachPipelinedCommand(t *testing.T) {
	r := NewRecorder(func() time.Duration { return 0 })
	commands := [][]string{{"GET", "a"}, {"GET", "b"}, {"GET", "c"}}
	replies, err := r.Pipeline(1, "n", commands, func([][]string) ([]resp.Value, error) {
		return []resp.Value{resp.Str("1"), resp.Err("TRYAGAIN later")}, respclient.ErrProtocol
	})
	if len(replies) != 2 || err != respclient.ErrProtocol {
		t.Fatal(replies, err)
	}
	commands[0][1] = "changed"
	ops := r.Ops()
	if ops[0].Outcome != Answered || ops[0].Args[1] != "a" || ops[1].Outcome != Rejected ||
		ops[2].Outcome != Unknown || !ops[2].Malformed || ops[0].Malformed {
		t.Errorf("recorded operations are wrong: %v", ops)
	}
	if ops[0].Batch == 0 || ops[0].Batch != ops[2].Batch || ops[0].Return != ops[2].Return {
		t.Errorf("recorded operations are wrong: %v", ops)
	}
	if _, err := r.Pipeline(1, "n", commands, func([][]string) ([]resp.Value, error) { return nil, nil }); err == nil {
		t.Error("Pipeline returned no error for missing replies")
	}
	if r.Ops()[3].Batch == ops[0].Batch {
		t.Error("two pipelines have the same Batch")
	}
}

// Operations in flight are part of the history, and several clients may record concurrently.
func TestRecorderIncludesOperationsInFlight(t *testing.T) {
	r := NewRecorder(func() time.Duration { return 0 })
	var running sync.WaitGroup
	asked, answer := make(chan bool), make(chan bool)
	for i := range 10 {
		running.Go(func() {
			r.Do(i, "n", []string{"GET", "k"}, func(...string) (resp.Value, error) {
				asked <- true
				<-answer
				return resp.Null, nil
			})
		})
	}
	for range 10 {
		<-asked
	}
	waits := func(op Op) bool { return op.Return == Never && op.Outcome == Unknown && op.Err != "" }
	if ops := r.Ops(); len(ops) != 10 || !waits(ops[0]) || !waits(ops[9]) {
		t.Errorf("recorded operations are wrong: %v", ops)
	}
	close(answer)
	running.Wait()
	if slices.ContainsFunc(r.Ops(), waits) {
		t.Errorf("operations are still in flight after their replies: %v", r.Ops())
	}
}
