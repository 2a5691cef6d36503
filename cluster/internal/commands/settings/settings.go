// Package settings implements the parameters of CONFIG GET and CONFIG SET that concern the node or the whole cluster.
// Package node registers them with the Redis server. It never reads or changes the configuration file.
package settings

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"net"
	"strconv"
	"strings"
	"sync/atomic"

	"phonond/cluster/config"
	"phonond/cluster/shared/input"
	"phonond/fsm"
	"phonond/redisproto"
)

// notifySetting selects the keyspace events that are published.
const notifySetting = "notify-keyspace-events"

// Shared caches the CONFIG parameters that the system group stores for all nodes.
type Shared struct {
	events   atomic.Uint32 // the fsm.EventClass of notify-keyspace-events
	encoding encodingLimits
}

// Apply loads the parameters from the settings in the cluster metadata.
func (s *Shared) Apply(ctx context.Context, settings map[string]string, log *slog.Logger) {
	const unsupported = "this release does not support the cluster's value for a setting"
	classes, ok := fsm.ParseEventClasses(settings[notifySetting])
	if !ok {
		log.Error(unsupported, "name", notifySetting, "value", settings[notifySetting])
	}
	s.events.Store(uint32(classes &^ legacyEventClasses))
	for _, p := range s.encoding.params() {
		value, ok := settings[p.Name]
		if !ok {
			value = strconv.FormatInt(p.defaultValue, 10)
		}
		apply, err := p.Set(value)
		if err == nil {
			err = apply(ctx)
		}
		if err != nil {
			log.Error(unsupported, "name", p.Name, "value", value, "error", err)
		}
	}
}

// EventClasses returns the value of notify-keyspace-events: the event classes and the channel types.
func (s *Shared) EventClasses() fsm.EventClass { return fsm.EventClass(s.events.Load()) }

// WantedEvents returns the events that a state machine must report: messages and session events always, and keyspace
// events if a channel type is enabled for them.
func (s *Shared) WantedEvents() fsm.EventClass {
	classes := s.EventClasses()
	if classes&(fsm.KeyspaceChannel|fsm.KeyeventChannel) == 0 {
		classes = 0
	}
	return classes | fsm.EventSession | fsm.EventPublished
}

// Packing returns the encoding limits for this node's state machines.
func (s *Shared) Packing() *fsm.EncodingLimits {
	e := &s.encoding
	return &fsm.EncodingLimits{
		HashEntries: e.hashEntries.Load(),
		HashValue:   e.hashValue.Load(),
		SetEntries:  e.setEntries.Load(),
		ZSetEntries: e.zsetEntries.Load(),
		ZSetValue:   e.zsetValue.Load(),
	}
}

// encodingLimits holds the sizes up to which Redis would use a compact encoding. They affect only OBJECT ENCODING.
type encodingLimits struct {
	hashEntries, hashValue, setEntries, zsetEntries, zsetValue atomic.Int64
	// Stored but without effect: Redis 7.0 has only one list encoding.
	listSize, listDepth atomic.Int64
}

// encodingParam is one of the encoding limits. Its Set affects only this node.
type encodingParam struct {
	redisproto.Setting
	alias        string // the name in Redis 6, if different
	defaultValue int64
}

func (e *encodingLimits) params() []encodingParam {
	d := &fsm.DefaultEncodingLimits
	return []encodingParam{
		{
			Setting:      redisproto.Number("hash-max-listpack-entries", &e.hashEntries, 0, math.MaxInt64),
			alias:        "hash-max-ziplist-entries",
			defaultValue: d.HashEntries,
		},
		{
			Setting:      redisproto.Bytes("hash-max-listpack-value", &e.hashValue, 0, math.MaxInt64),
			alias:        "hash-max-ziplist-value",
			defaultValue: d.HashValue,
		},
		{
			Setting:      redisproto.Number("set-max-intset-entries", &e.setEntries, 0, math.MaxInt64),
			defaultValue: d.SetEntries,
		},
		{
			Setting:      redisproto.Number("zset-max-listpack-entries", &e.zsetEntries, 0, math.MaxInt64),
			alias:        "zset-max-ziplist-entries",
			defaultValue: d.ZSetEntries,
		},
		{
			Setting:      redisproto.Bytes("zset-max-listpack-value", &e.zsetValue, 0, math.MaxInt64),
			alias:        "zset-max-ziplist-value",
			defaultValue: d.ZSetValue,
		},
		{
			Setting:      redisproto.Number("list-max-listpack-size", &e.listSize, math.MinInt32, math.MaxInt32),
			alias:        "list-max-ziplist-size",
			defaultValue: -2,
		},
		{
			Setting:      redisproto.Number("list-compress-depth", &e.listDepth, 0, math.MaxInt32),
			defaultValue: 0,
		},
	}
}

// Params builds the parameters of CONFIG GET and CONFIG SET that package redisproto does not provide itself.
type Params struct {
	Config    *config.Config
	Log       *slog.Logger
	LogLevel  *slog.LevelVar // if nil, loglevel has no effect
	MaxMemory *atomic.Int64
	Shared    *Shared
	Cluster   Cluster
}

// Cluster stores the settings that all nodes share.
type Cluster interface {
	// Share stores a setting in the system group, and returns when every reachable node has applied it.
	Share(ctx context.Context, name, value string) error
}

// Settings returns the parameters.
func (p Params) Settings() []redisproto.Setting {
	_, port, _ := net.SplitHostPort(p.Config.RESPAddr())
	clusterEnabled := "no"
	if p.Config.RESP.ClusterEnabled {
		clusterEnabled = "yes"
	}
	return append(p.encoding(),
		// An acknowledged write is on disk on a quorum. The closest Redis equivalent is an AOF with appendfsync always.
		redisproto.SingleValue("save", ""),
		alwaysOn("appendonly"),
		redisproto.SingleValue("appendfsync", "always"),
		redisproto.SingleValue("maxmemory-policy", "noeviction"),
		p.maxMemory(),
		redisproto.Fixed("cluster-enabled", clusterEnabled),
		redisproto.Fixed("port", port),
		redisproto.Fixed("dir", p.Config.DataDir),
		// StackExchange.Redis reads the replica parameters on every connection. They have no effect here.
		redisproto.Fixed("replica-read-only", "yes"),
		redisproto.Fixed("slave-read-only", "yes"),
		p.logLevel(),
		p.keyspaceEvents(),
	)
}

// encoding returns the encoding limits under their current and their Redis 6 names. Setting one affects all nodes.
func (p Params) encoding() (list []redisproto.Setting) {
	for _, size := range fsm.FixedEncodingLimits {
		list = append(list, redisproto.SingleValue(size.Name, strconv.Itoa(size.Value)))
	}
	for i, param := range p.Shared.encoding.params() {
		shared := param.Setting
		shared.Set = func(value string) (func(context.Context) error, error) {
			// Store the limit as a plain number, so that its meaning does not depend on how units are parsed.
			scratch := new(encodingLimits).params()[i]
			parse, err := scratch.Set(value)
			if err != nil {
				return nil, err
			}
			return func(ctx context.Context) error {
				if err := parse(ctx); err != nil {
					return err
				}
				return p.Cluster.Share(ctx, param.Name, scratch.Get())
			}, nil
		}
		list = append(list, shared)
		if param.alias != "" {
			shared.Name = param.alias
			list = append(list, shared)
		}
	}
	return list
}

// eventClassError carries Redis's text for an unknown event class.
type eventClassError struct{}

func (eventClassError) Error() string { return "Invalid event class character. Use 'Ag$lshzxeKEtmdn'." }

func (p Params) keyspaceEvents() redisproto.Setting {
	return redisproto.Setting{
		Name: notifySetting,
		Get:  func() string { return p.Shared.EventClasses().String() },
		Set: func(value string) (func(context.Context) error, error) {
			classes, ok := fsm.ParseEventClasses(value)
			if !ok {
				return nil, eventClassError{}
			}
			if classes&fsm.EventMiss != 0 { // a cache that is filled on these events would stay empty
				return nil, errors.New("the class m is not supported: phonond sends no key miss events")
			}
			return func(ctx context.Context) error {
				return p.Cluster.Share(ctx, notifySetting, classLetters(classes))
			}, nil
		},
	}
}

// classLetters encodes event classes for storage. Unlike String, it keeps "n" when "A" is set.
func classLetters(c fsm.EventClass) string {
	letters := c.String()
	if c&fsm.EventNew != 0 && !strings.Contains(letters, "n") {
		letters += "n"
	}
	return letters
}

func (p Params) logLevel() redisproto.Setting {
	level := p.LogLevel
	if level == nil {
		level = new(slog.LevelVar)
		_ = level.UnmarshalText([]byte(p.Config.Log.Level)) // cannot fail: the log level was validated at startup
	}
	return redisproto.Setting{
		Name: "loglevel",
		Get: func() string {
			for _, name := range []string{"debug", "notice", "warning"} {
				if named, _ := input.Level(name); level.Level() <= named {
					return name
				}
			}
			return "nothing"
		},
		Set: func(v string) (func(context.Context) error, error) {
			to, ok := input.Level(v)
			if !ok {
				return nil, errors.New("argument(s) must be one of the following: debug, verbose, notice, warning, nothing")
			}
			return func(context.Context) error {
				level.Set(to)
				return nil
			}, nil
		},
	}
}

// alwaysOn returns a boolean parameter that cannot be turned off.
func alwaysOn(name string) redisproto.Setting {
	param := redisproto.SingleValue(name, "yes")
	set := param.Set
	param.Set = func(value string) (func(context.Context) error, error) { return set(config.YesNo(value)) }
	return param
}

// maxMemory returns the maxmemory parameter. It logs a warning if a new value seems to lack a unit.
func (p Params) maxMemory() redisproto.Setting {
	param := redisproto.Bytes("maxmemory", p.MaxMemory, 0, 1<<44)
	set := param.Set
	param.Set = func(value string) (func(context.Context) error, error) {
		apply, err := set(value)
		return func(ctx context.Context) error {
			err := apply(ctx)
			if w := config.Size(p.MaxMemory.Load()).UnitWarning(param.Name); w != "" {
				p.Log.Warn(w)
			}
			return err
		}, err
	}
	return param
}

// Stored returns those of the cluster's settings that CONFIG SET has stored. The others mark operations in
// progress, and mean nothing to another cluster.
func Stored(settings map[string]string) map[string]string {
	names := []string{notifySetting}
	for _, p := range new(encodingLimits).params() {
		names = append(names, p.Name)
	}
	values := map[string]string{}
	for _, name := range names {
		if value, ok := settings[name]; ok {
			values[name] = value
		}
	}
	if classes, ok := values[notifySetting]; ok { // a restore must be able to set it: see [Shared.Apply]
		values[notifySetting] = strings.ReplaceAll(classes, "m", "")
	}
	return values
}
