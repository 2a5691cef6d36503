package history

import (
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"

	"phonond/redisproto/resp"
)

// ErrNotSent is returned by a sender if no byte of the command was sent, so that it was certainly not executed.
var ErrNotSent = errors.New("history: not sent")

// notExecutedPrefixes are the error prefixes that mean "not executed". Some client libraries retry such
// commands automatically. EXEC replies EXECABORT if a queued command was rejected.
var notExecutedPrefixes = map[string]bool{
	"CLUSTERDOWN": true, "TRYAGAIN": true, "LOADING": true, "READONLY": true, "MASTERDOWN": true,
	"NOREPLICAS": true, "MISCONF": true, "OOM": true, "BUSY": true, "NOSCRIPT": true,
	"EXECABORT": true, "NOAUTH": true, "WRONGPASS": true, "NOPERM": true, "CROSSSLOT": true,
}

// routingErrors start with ERR, but report a failure to reach the group and not the command's result.
var routingErrors = []struct {
	start   string
	outcome Outcome
}{
	{"ERR the replies to this pipeline", Unknown}, // the commands were executed, but their replies were dropped
	{"ERR the leader of group", Rejected},
	{"ERR max number of clients", Rejected},
}

// IsGated reports whether a command was refused because an upgrade has not finished.
func IsGated(v resp.Value) bool {
	return v.IsError() && strings.HasPrefix(v.Str, "ERR this command can be used when")
}

// Classify returns the outcome of an operation from its reply v, or from err if there was no reply. A go-redis
// error that carries an error reply counts as a reply. Any other error means an unknown outcome, unless it
// wraps [ErrNotSent] or is a dial error. The client must not retry: the error of the last attempt says nothing
// about earlier ones.
func Classify(v resp.Value, err error) Outcome {
	if err != nil {
		if v, err = FromRedis(nil, err); err != nil {
			return classifyBroken(err)
		}
	}
	if v.Kind == resp.None {
		return Unknown
	}
	if !v.IsError() {
		return Answered
	}
	prefix, _, _ := strings.Cut(v.Str, " ")
	if prefix == "TIMEOUT" {
		return Unknown
	}
	if notExecutedPrefixes[prefix] {
		return Rejected
	}
	for _, t := range routingErrors {
		if strings.HasPrefix(v.Str, t.start) {
			return t.outcome
		}
	}
	return Answered
}

func classifyBroken(err error) Outcome {
	var op *net.OpError
	if errors.Is(err, ErrNotSent) || errors.As(err, &op) && op.Op == "dial" {
		return Rejected
	}
	return Unknown
}

// FromRedis converts the result of a go-redis command (Cmd.Result, or an element of it) to a reply. Server
// errors become error replies, and redis.Nil becomes the null reply. Any other error is a connection error and
// is returned.
func FromRedis(result any, err error) (resp.Value, error) {
	var reply interface {
		error
		RedisError()
	}
	switch {
	case err == nil:
		return fromAny(result), nil
	case !errors.As(err, &reply):
		return resp.Value{}, err
	case reply.Error() == "redis: nil":
		return resp.Null, nil
	}
	return resp.Err(reply.Error()), nil
}

func fromAny(x any) resp.Value {
	switch x := x.(type) {
	case nil:
		return resp.Null
	case string:
		return resp.Str(x)
	case int64:
		return resp.Int64(x)
	case bool:
		return resp.Value{Kind: resp.Bool, Int: resp.Flag(x).Int}
	case float64:
		return resp.Value{Kind: resp.Double, Str: strconv.FormatFloat(x, 'g', 17, 64)}
	case error:
		return resp.Err(x.Error())
	case []any:
		v := resp.Value{Kind: resp.Array}
		for _, e := range x {
			v.Elems = append(v.Elems, fromAny(e))
		}
		return v
	case map[any]any:
		v := resp.Value{Kind: resp.Map}
		for k, e := range x {
			v.Elems = append(v.Elems, fromAny(k), fromAny(e))
		}
		return v
	}
	return resp.Str(fmt.Sprint(x))
}
