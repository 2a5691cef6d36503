package redisproto

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"phonond/redisproto/respcodec"
)

// Setting is one setting that CONFIG shows, under the name that Redis gives it.
type Setting struct {
	Name string // the setting's name, in lower case
	// Get returns the value as CONFIG GET shows it.
	Get func() string
	// Set checks a new value and returns a function that applies it. CONFIG SET first checks
	// all its values, so that an invalid one changes nothing. The client gets the text of the
	// error. Set is nil if only a restart changes the setting.
	Set func(value string) (apply func(ctx context.Context) error, err error)
}

// settingError is an error with Redis's exact text for a rejected value.
type settingError string

func (e settingError) Error() string { return string(e) }

// Fixed returns a setting that only a restart can change.
func Fixed(name, value string) Setting {
	return Setting{Name: name, Get: func() string { return value }}
}

// SingleValue returns a setting that supports only one value. CONFIG SET accepts that value, because some
// clients set it defensively.
func SingleValue(name, value string) Setting {
	s := Fixed(name, value)
	s.Set = func(v string) (func(context.Context) error, error) {
		if !strings.EqualFold(v, value) {
			return nil, fmt.Errorf("this server supports %s only", strconv.Quote(value))
		}
		return nothing, nil
	}
	return s
}

func nothing(context.Context) error { return nil }

// Number returns an integer setting that is stored in at and ranges from low to high.
func Number(name string, at *atomic.Int64, low, high int64) Setting {
	return variable(name, at, low, high, 1, parseNumber)
}

// Bytes returns a setting that is an amount of memory from low to high. CONFIG SET accepts
// units, as in 64mb.
func Bytes(name string, at *atomic.Int64, low, high int64) Setting {
	return variable(name, at, low, high, 1, parseBytes)
}

// seconds returns a setting that clients see in seconds and that is stored in nanoseconds.
func seconds(name string, at *atomic.Int64) Setting {
	return variable(name, at, 0, 1<<31-1, int64(time.Second), parseNumber)
}

// variable returns a setting that ranges from low to high, and is stored in at, multiplied by unit.
func variable(name string, at *atomic.Int64, low, high, unit int64, parse func(string) (int64, error)) Setting {
	return Setting{
		Name: name,
		Get:  func() string { return strconv.FormatInt(at.Load()/unit, 10) },
		Set: func(value string) (func(context.Context) error, error) {
			n, err := parse(value)
			if err == nil && (n < low || n > high) {
				err = fmt.Errorf("argument must be between %d and %d inclusive", low, high)
			}
			return func(context.Context) error {
				at.Store(n * unit)
				return nil
			}, err
		},
	}
}

func parseNumber(s string) (int64, error) {
	n, ok := respcodec.Integer([]byte(s))
	if !ok {
		return 0, errors.New("argument couldn't be parsed into an integer")
	}
	return n, nil
}

// units are the suffixes of an amount of memory, with their values in bytes.
var units = map[string]int64{
	"": 1, "b": 1, "k": 1e3, "kb": 1 << 10, "m": 1e6, "mb": 1 << 20, "g": 1e9, "gb": 1 << 30,
	"ki": 1 << 10, "kib": 1 << 10, "mi": 1 << 20, "mib": 1 << 20, "gi": 1 << 30, "gib": 1 << 30,
}

// parseBytes parses an amount of memory as Redis does, and also with the units of Kubernetes, as in 512Mi.
func parseBytes(s string) (int64, error) {
	suffix := strings.TrimLeft(s, "0123456789")
	unit, known := units[strings.ToLower(suffix)]
	if !known || suffix == s {
		return 0, errors.New("argument must be a memory value")
	}
	n, err := strconv.ParseInt(strings.TrimSuffix(s, suffix), 10, 64)
	if err != nil || n > math.MaxInt64/unit {
		return math.MaxInt64, nil // an overflowing value exceeds the upper limit of every setting
	}
	return n * unit, nil
}

// The lowest values that Redis accepts for its protocol size limits, in bytes.
const (
	minBulk  = 1 << 20
	minQuery = 1 << 20
)

// newSettings returns all settings that CONFIG shows, by name. None shows a password.
func (s *Server) newSettings() map[string]Setting {
	t, c := &s.transport.Limits, &s.cfg
	var busy atomic.Int64 // busy-reply-threshold in ms; unused, since a slow script blocks no other command
	busy.Store(5000)
	protected := "no"
	if c.Protected {
		protected = "yes"
	}
	rows := map[string]Setting{}
	add := func(list ...Setting) {
		for _, row := range list {
			rows[row.Name] = row
		}
	}
	add(
		Fixed("databases", strconv.Itoa(c.Databases)),
		Fixed("protected-mode", protected),
		Fixed("enable-debug-command", c.Debug),
		s.maxClients(),
		seconds("timeout", &t.Idle),
		seconds("tcp-keepalive", &t.KeepAlive),
		// Config.MaxQuery caps both settings, because a log entry cannot hold a longer command.
		Bytes("proto-max-bulk-len", &t.Bulk, min(minBulk, int64(c.MaxBulk)), int64(c.MaxQuery)),
		Bytes("client-query-buffer-limit", &t.Query, min(minQuery, int64(c.MaxQuery)), int64(c.MaxQuery)),
		s.outputLimits(),
		Bytes("maxmemory-clients", &s.transport.Budget.Limit, 0, 1<<44),
		Number("tracking-table-max-keys", &s.trackingTable.limit, 0, 1<<62),
		Number("busy-reply-threshold", &busy, 0, math.MaxInt64), Number("lua-time-limit", &busy, 0, math.MaxInt64),
		s.requirePass(),
		Number("slowlog-log-slower-than", &s.slowlog.threshold, -1, math.MaxInt64),
		Number("slowlog-max-len", &s.slowlog.length, 0, math.MaxInt64),
		Number("latency-monitor-threshold", &s.latency.threshold, 0, math.MaxInt64),
	)
	add(
		Fixed("aclfile", ""),
		Fixed("acl-pubsub-default", "resetchannels"),
		Number("acllog-max-len", &s.users.denials.max, 0, 1<<20),
	)
	add(c.Settings...)
	return rows
}

// maxClients returns the maxclients setting.
func (s *Server) maxClients() Setting {
	row := Number("maxclients", &s.clients.limit, 1, 1<<32-1)
	limit := s.cfg.ClientsLimit
	set := row.Set
	row.Set = func(value string) (func(context.Context) error, error) {
		apply, err := set(value)
		if n, _ := strconv.ParseInt(value, 10, 64); err == nil && limit > 0 && n > int64(limit) {
			return nil, settingError(fmt.Sprintf("The operating system is not able to handle the specified number of clients, try with %d",
				limit))
		}
		return apply, err
	}
	return row
}

// requirePass returns the requirepass setting. It accepts only a no-op change: the cluster stores the
// passwords, and ACL SETUSER changes them.
func (s *Server) requirePass() Setting {
	return Setting{
		Name: "requirepass",
		Get: func() string {
			if s.HasPassword() {
				return "(redacted)"
			}
			return ""
		},
		Set: func(value string) (func(context.Context) error, error) {
			if value != "" || s.HasPassword() {
				return nil, errors.New("change passwords with ACL SETUSER, or set the initial one in resp.password")
			}
			return nothing, nil
		},
	}
}

// outputLimits returns the client-output-buffer-limit setting.
//
// Its value has four words for each class of clients: class hard-limit soft-limit soft-seconds.
func (s *Server) outputLimits() Setting {
	t := &s.transport.Limits
	const name = "client-output-buffer-limit"
	return Setting{
		Name: name,
		Get: func() string {
			return fmt.Sprintf("normal %d 0 0 pubsub %d %d %d", t.Output.Load(),
				t.PubSub.Load(), t.PubSubSoft.Load(), time.Duration(t.SoftTimeout.Load())/time.Second)
		},
		Set: func(value string) (func(context.Context) error, error) {
			words := strings.Fields(value)
			if len(words)%4 != 0 {
				return nil, settingError("Wrong number of arguments in buffer limit configuration.")
			}
			normal := t.Output.Load()
			pubsub := t.PubSub.Load()
			pubsubSoft := t.PubSubSoft.Load()
			softTimeout := t.SoftTimeout.Load()
			for ; len(words) > 0; words = words[4:] {
				n, errHard := parseBytes(words[1])
				soft, errSoft := parseBytes(words[2])
				seconds, err := strconv.ParseUint(words[3], 10, 31)
				switch {
				case errHard != nil || errSoft != nil || err != nil:
					return nil, settingError("Error in hard, soft or soft_seconds setting in buffer limit configuration.")
				case !strings.EqualFold(words[0], "normal") && !strings.EqualFold(words[0], "pubsub"):
					return nil, settingError("Invalid client class specified in buffer limit configuration.")
				case n < minOutput:
					return nil, fmt.Errorf("the hard limit must be at least %d", minOutput)
				case strings.EqualFold(words[0], "pubsub"):
					pubsub = n
					pubsubSoft = soft
					softTimeout = int64(time.Duration(seconds) * time.Second)
				case soft != 0:
					return nil, errors.New("this server supports no soft limit for normal clients")
				default:
					normal = n
				}
			}
			return func(context.Context) error {
				t.Output.Store(normal)
				t.PubSub.Store(pubsub)
				t.PubSubSoft.Store(pubsubSoft)
				t.SoftTimeout.Store(softTimeout)
				return nil
			}, nil
		},
	}
}

// minOutput is the lowest output buffer limit, in bytes.
const minOutput = 4 << 10
