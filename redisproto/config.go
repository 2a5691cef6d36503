package redisproto

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// ErrBadConfig is returned when a field of [Config] has an invalid value.
var ErrBadConfig = errors.New("redisproto: bad configuration")

// Config is the configuration of a [Server]. Start from [DefaultConfig].
type Config struct {
	// Commands are further commands that this node answers by itself, without the
	// backend. Default none.
	Commands []Command
	// Password is the password of the user "default". Default "": clients need not
	// authenticate.
	Password string
	// Protected refuses clients from other machines if there is no password.
	// Default true.
	Protected bool
	// Debug says which clients may use DEBUG: "no" (none, the default), "local" (those on
	// this machine) or "yes" (all).
	Debug string
	// Databases is the number of databases. Default 16.
	Databases int
	// Version is the version of Redis that HELLO reports. Clients derive from it which
	// features the server has. Default "7.0.15".
	Version string

	// Mode is what HELLO says about the server: "standalone" (the default) or "cluster".
	Mode string

	// MaxClients is the largest number of connections. Default 10000.
	MaxClients int
	// ClientsLimit is the highest value to which CONFIG SET may change MaxClients: the
	// number of connections that the operating system allows. Default 0: no limit.
	ClientsLimit int
	// IdleTimeout is the time after which a connection that sends nothing is closed.
	// Blocked clients, subscribers and monitors are exempt. Default 0: never.
	IdleTimeout time.Duration
	// WriteTimeout is how long a client may take to receive 64 KiB of waiting replies.
	// After that, the connection is closed. Default 1 minute.
	WriteTimeout time.Duration
	// KeepAlive is how long a TCP connection is silent before the operating system probes
	// whether the peer still exists. Default 5 minutes; 0: no probes.
	KeepAlive time.Duration
	// HandshakeTimeout is how long a TLS handshake may take. Default 5 seconds.
	HandshakeTimeout time.Duration

	// MaxBulk is the largest size of an argument, in bytes. Default 16 MiB.
	MaxBulk int
	// MaxKey is the largest size of a key, in bytes. Commands with a longer key are
	// refused. Default 64 KiB.
	MaxKey int
	// MaxArgs is the largest number of arguments of a command, its name included.
	// Default 1048576.
	MaxArgs int
	// MaxQuery is the largest size of a whole command, in bytes. Default 64 MiB; nodes set less.
	MaxQuery int
	// MaxInline is the largest size of a command that is sent as a line of text, in bytes.
	// Default 64 KiB.
	MaxInline int
	// MaxOutput is how many bytes of replies may wait for a client that does not read
	// them. If there are more, the connection is closed. Default 32 MiB.
	MaxOutput int
	// MaxBuffers is how many bytes all clients together may use for incomplete commands and
	// for waiting replies. At this limit, a connection is closed when it needs more memory
	// and would then hold more than 128 KiB. Default 128 MiB; 0: no limit.
	MaxBuffers int
	// MaxPubSubOutput is the same as MaxOutput, but for clients that have subscriptions.
	// Default 32 MiB.
	MaxPubSubOutput int
	// A client that has subscriptions is disconnected, too, if more than SoftPubSubOutput
	// bytes wait for it for longer than SoftPubSubTimeout. Default 8 MiB and 1 minute; 0 bytes:
	// no such limit.
	SoftPubSubOutput  int
	SoftPubSubTimeout time.Duration
	// MaxTracked is how many keys the server remembers for clients that track them. A key counts
	// once for each client that has read it. Default 1000000; 0: no limit.
	MaxTracked int
	// MaxMulti is how many bytes the commands that are queued after MULTI may take in
	// memory. The watched keys may take as many. Default 64 MiB.
	MaxMulti int
	// MaxMultiCommands is the largest number of commands that are queued after MULTI.
	// Default 1048576.
	MaxMultiCommands int
	// MaxWatched is the largest number of keys that a client may watch. Default 10000.
	MaxWatched int

	// Settings are further settings for CONFIG. They replace the server's own settings of
	// the same names. Default none.
	Settings []Setting
	// MemoryFull reports whether this node would refuse a call because its memory is full.
	// After MULTI, such a command is refused instead of queued. It is called only for
	// commands that may need more memory. Default: always false.
	MemoryFull func(command.Call) bool
	// NewLocalReader returns what answers the reads of a client near it, from READONLY on. If Near is nil, READONLY changes nothing.
	NewLocalReader func() LocalReader
	// ReadLatest, which may be nil, answers calls near their clients if no reply is old. The results are those of [LocalReader].Read.
	ReadLatest func(ctx context.Context, calls []command.Call, together bool) (replies []resp.Value, ok bool)
	// CheckFeatureLevel returns the reply to a call with a [command.Spec.Level] while some nodes may not know it, and
	// else the zero value. Default: always the zero value.
	CheckFeatureLevel func(level int) resp.Value
	// ResetStats, which may be nil, is called by CONFIG RESETSTAT after the server has
	// reset its own counters. Default nil.
	ResetStats func()
	// FilterLocks returns what a client may see of the reply to a command with [command.Spec.ShowsOwners]. It is
	// required if there is such a command.
	FilterLocks func(name string, args [][]byte, reply resp.Value, mayRead func(key string) bool) resp.Value
	// Audit, which may be nil, records a call of an administrative or destructive command, before the
	// client gets the reply. Default nil.
	Audit func(AuditEntry)
	// Logger receives the warnings and errors for operators. Default: nothing is logged.
	Logger *slog.Logger

	loops int // for tests: how many loops serve clients, 0 for the usual number
}

// DefaultConfig returns a configuration in which every field has its default.
func DefaultConfig() Config {
	return Config{
		Protected:         true,
		Databases:         16,
		Debug:             "no",
		Version:           "7.0.15",
		Mode:              "standalone",
		MaxClients:        10000,
		WriteTimeout:      time.Minute,
		KeepAlive:         5 * time.Minute,
		HandshakeTimeout:  5 * time.Second,
		MaxBulk:           16 << 20,
		MaxKey:            64 << 10,
		MaxArgs:           1 << 20,
		MaxQuery:          64 << 20,
		MaxInline:         64 << 10,
		MaxOutput:         32 << 20,
		MaxBuffers:        128 << 20,
		MaxPubSubOutput:   32 << 20,
		SoftPubSubOutput:  8 << 20,
		SoftPubSubTimeout: time.Minute,
		MaxTracked:        1e6,
		MaxMulti:          64 << 20,
		MaxMultiCommands:  1 << 20,
		MaxWatched:        10000,
		MemoryFull:        func(command.Call) bool { return false },
		CheckFeatureLevel: func(int) (known resp.Value) { return known },
		Logger:            slog.New(slog.DiscardHandler),
	}
}

// maxInt is the upper limit of most fields.
const maxInt = 1 << 30

// Validate returns nil, or [ErrBadConfig] with the name of the field that is invalid.
func (c *Config) Validate() error {
	for _, n := range []struct {
		name      string
		value     int
		low, high int
	}{
		{"Databases", c.Databases, 1, 1 << 16},
		{"MaxClients", c.MaxClients, 1, maxInt},
		{"MaxBulk", c.MaxBulk, 1 << 10, maxInt},
		{"MaxKey", c.MaxKey, 64, maxInt},
		{"MaxArgs", c.MaxArgs, 16, maxInt},
		{"MaxQuery", c.MaxQuery, 4 << 10, maxInt},
		{"MaxInline", c.MaxInline, 256, maxInt},
		{"MaxBuffers", c.MaxBuffers, 0, 1 << 44},
		{"MaxOutput", c.MaxOutput, minOutput, maxInt},
		{"MaxPubSubOutput", c.MaxPubSubOutput, minOutput, maxInt},
		{"SoftPubSubOutput", c.SoftPubSubOutput, 0, maxInt},
		{"MaxTracked", c.MaxTracked, 0, maxInt},
		{"MaxMulti", c.MaxMulti, 1 << 10, maxInt},
		{"MaxMultiCommands", c.MaxMultiCommands, 1, maxInt},
		{"MaxWatched", c.MaxWatched, 1, maxInt},
	} {
		if n.value < n.low || n.value > n.high {
			return fmt.Errorf("%w: %s is %d, not within %d and %d", ErrBadConfig, n.name, n.value, n.low, n.high)
		}
	}
	switch {
	case c.IdleTimeout < 0:
		return fmt.Errorf("%w: IdleTimeout is negative", ErrBadConfig)
	case c.Debug != "no" && c.Debug != "local" && c.Debug != "yes":
		return fmt.Errorf("%w: Debug is %q", ErrBadConfig, c.Debug)
	case c.KeepAlive < 0:
		return fmt.Errorf("%w: KeepAlive is negative", ErrBadConfig)
	case c.WriteTimeout <= 0:
		return fmt.Errorf("%w: WriteTimeout is not positive", ErrBadConfig)
	case c.HandshakeTimeout <= 0:
		return fmt.Errorf("%w: HandshakeTimeout is not positive", ErrBadConfig)
	case c.Version == "":
		return fmt.Errorf("%w: Version is empty", ErrBadConfig)
	case c.Logger == nil:
		return fmt.Errorf("%w: Logger is nil", ErrBadConfig)
	}
	return nil
}
