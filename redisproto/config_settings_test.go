package redisproto

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"phonond/redisproto/respcodec"
)

func TestConfigSetValidationMatchesRedis(t *testing.T) {
	cfg := DefaultConfig()
	cfg.Settings = []Setting{SingleValue("save", ""), SingleValue("maxmemory-policy", "noeviction")}
	_, mine := start(t, cfg, newMemBackend())
	compare(t, mine, realRedis(t), []string{
		lines("CONFIG SET maxclients 0", "CONFIG SET maxclients x", "CONFIG SET maxclients 4294967296", "CONFIG SET timeout -1", "CONFIG SET timeout 5x",
			"CONFIG SET timeout ''", "CONFIG SET timeout 0x10", "CONFIG SET tcp-keepalive -1",
			"CONFIG SET proto-max-bulk-len 10zz", "CONFIG SET client-query-buffer-limit -1"),
		lines("CONFIG SET databases 3", "CONFIG SET databases 16", "CONFIG SET maxclients 10 maxclients 20", "CONFIG SET maxclients 10 nosuch 2",
			"CONFIG SET maxclients 10 timeout -1", "CONFIG SET MaxClients x", "CONFIG SET databases 3 nosuch 2", "CONFIG SET maxclients x maxclients 3"),
		lines("CONFIG GET MAXCLIENTS", `CONFIG GET \\maxclients`, "CONFIG GET MAXCLIENT? maxclients", "CONFIG GET Maxclients nosuch"),
		lines("CONFIG SET client-output-buffer-limit foo", "CONFIG SET client-output-buffer-limit 'foo 1 2 3'",
			"CONFIG SET client-output-buffer-limit 'normal 1 2'",
			"CONFIG SET client-output-buffer-limit 'normal 1 2 x'", "CONFIG SET client-output-buffer-limit ''"),
		lines("CONFIG SET timeout 77 maxclients 1000", "CONFIG GET maxclients", "CONFIG GET timeout",
			"CONFIG SET timeout 5 maxclients 0", "CONFIG GET timeout",
			"CONFIG SET client-query-buffer-limit 2mb", "CONFIG GET client-query-*", "CONFIG SET proto-max-bulk-len 2M", "CONFIG GET proto-max*",
			"CONFIG SET timeout 0", "CONFIG SET tcp-keepalive 100", "CONFIG GET tcp-keepalive"),
		lines("CONFIG SET save ''", "CONFIG GET save", "CONFIG SET maxmemory-policy noeviction", "CONFIG SET maxmemory-policy NOEVICTION"),
	})
}

// CONFIG SET also applies to clients that are already connected.
func TestConfigSetAppliesToOpenConnections(t *testing.T) {
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	old, admin := dial(t, addr), dial(t, addr)
	old.exchange(cmd("PING"), "+PONG\r\n")
	admin.exchange(cmd("CONFIG", "SET", "proto-max-bulk-len", "1mb", "maxclients", "2", "client-output-buffer-limit", "normal 5kb 0 0"), "+OK\r\n")
	third := dial(t, addr)
	third.want(string(respcodec.AppendReply(nil, errMaxClients, 2)))
	third.wantEnd()
	old.exchange(cmd("PING"), "+PONG\r\n") // the new limit applies from the next read on
	old.exchange("*2\r\n$4\r\nPING\r\n$1048577\r\n", "-ERR Protocol error: invalid bulk length: proto-max-bulk-len is 1048576\r\n")
	old.wantEnd()
	old.Conn.Close()
	eventually(t, "a free client slot", func() bool { return srv.ClientCount() == 1 })
	slow := dial(t, addr)
	slow.send(cmd("CLIENT", "TRACKING", "ON") + strings.Repeat(cmd("FILL", "4000"), 5000)) // other clients would wait
	eventually(t, "the slow reader to be disconnected", func() bool { return srv.Stats().OutputLimit.Load() == 1 })
	began := time.Now()
	admin.exchange(startIdleTimeout, "+OK\r\n")
	admin.wantEnd()
	if d := time.Since(began); d < 500*time.Millisecond {
		t.Errorf("idle client closed after %v, want about 1s", d)
	}
}

// As in Redis, the error names the operating system's limit.
func TestConfigSetRejectsMaxClientsAboveOSLimit(t *testing.T) {
	cfg := DefaultConfig()
	cfg.ClientsLimit = 50
	_, addr := start(t, cfg, newMemBackend())
	c := dial(t, addr)
	c.exchange(cmd("CONFIG", "SET", "maxclients", "51"), "-ERR CONFIG SET failed (possibly related to argument 'maxclients') - "+
		"The operating system is not able to handle the specified number of clients, try with 50\r\n")
	c.exchange(cmd("CONFIG", "SET", "maxclients", "50"), "+OK\r\n")
}

// CONFIG SET changes nothing if any value is invalid, and reports the error if applying a value fails.
func TestConfigSetValidatesAllValuesBeforeApplying(t *testing.T) {
	value, broken := "a", false
	cfg := DefaultConfig()
	cfg.Settings = []Setting{{
		Name: "letter",
		Get:  func() string { return value },
		Set: func(v string) (func(context.Context) error, error) {
			if len(v) != 1 {
				return nil, errors.New("not a letter")
			}
			return func(context.Context) error {
				if broken {
					return errors.New("no leader")
				}
				value = v
				return nil
			}, nil
		},
	}}
	_, addr := start(t, cfg, newMemBackend())
	p := dial(t, addr)
	const failed = "-ERR CONFIG SET failed (possibly related to argument 'letter') - "
	p.exchange(cmd("CONFIG", "SET", "letter", "b", "timeout", "x"),
		"-ERR CONFIG SET failed (possibly related to argument 'timeout') - argument couldn't be parsed into an integer\r\n")
	p.exchange(cmd("CONFIG", "SET", "timeout", "60", "letter", "bb"), failed+"not a letter\r\n")
	p.exchange(cmd("CONFIG", "GET", "letter", "timeout"), "*4\r\n$6\r\nletter\r\n$1\r\na\r\n$7\r\ntimeout\r\n$1\r\n0\r\n")
	p.exchange(cmd("CONFIG", "SET", "LETTER", "c"), "+OK\r\n")
	broken = true
	p.exchange(cmd("CONFIG", "SET", "letter", "d"), failed+"no leader\r\n")
	p.exchange(cmd("CONFIG", "GET", "letter"), "*2\r\n$6\r\nletter\r\n$1\r\nc\r\n")
}
