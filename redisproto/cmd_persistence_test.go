package redisproto

import (
	"strings"
	"testing"
	"time"
)

func TestPersistenceCommandRepliesMatchRedis(t *testing.T) {
	_, mine := start(t, DefaultConfig(), newMemBackend())
	compare(t, mine, realRedis(t), []string{
		lines("SAVE x", "LASTSAVE x", "BGSAVE x", "BGSAVE SCHEDULE x", "BGREWRITEAOF x"),
		lines("REPLICAOF NO ONE", "SLAVEOF no one", "REPLICAOF x", "SHUTDOWN ABORT", "SHUTDOWN x", "WAIT 0 0"),
		lines("MULTI", "SAVE", "PING", "EXEC", "MULTI", "SHUTDOWN NOSAVE", "DISCARD"),
		lines("MULTI", "BGREWRITEAOF", "REPLICAOF NO ONE", "EXEC"),
		lines("CONFIG GET requirepass", "CONFIG SET requirepass ''", "CONFIG GET lua-time-limit",
			"CONFIG SET busy-reply-threshold 70", "CONFIG GET lua-time-limit",
			"CONFIG SET lua-time-limit -1", "CONFIG SET lua-time-limit 5000"),
	})
	p := dial(t, mine)
	p.exchange(lines("BGREWRITEAOF"), "+Background append only file rewriting started\r\n")
	before := time.Now().Unix()
	if last := lastSave(nil, nil).Int; last < before || last > time.Now().Unix() {
		t.Errorf("LASTSAVE = %d, want the current time %d", last, before)
	}
}

func TestSaveShutdownAndReplicaOfCommandsAreRejected(t *testing.T) {
	_, addr := start(t, DefaultConfig(), newMemBackend())
	for _, command := range []string{"SAVE", "BGSAVE", "BGSAVE SCHEDULE", "SHUTDOWN", "SHUTDOWN NOSAVE", "REPLICAOF 127.0.0.1 6379"} {
		if text := converse(t, addr, lines(command, "PING")); !strings.HasPrefix(text, "-ERR ") || !strings.HasSuffix(text, "+PONG\r\n") {
			t.Errorf("%s then PING = %q, want an error and PONG", command, text)
		}
	}
}

func TestConfigGetRedactsPassword(t *testing.T) {
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	srv.SetPasswords([]string{"sesame"})
	p := dial(t, addr)
	p.exchange(lines("AUTH sesame", "CONFIG GET requirepass"), "+OK\r\n*2\r\n$11\r\nrequirepass\r\n$10\r\n(redacted)\r\n")
	p.exchange(lines("CONFIG SET requirepass ''"), "-ERR CONFIG SET failed (possibly related to argument 'requirepass') - "+
		"change passwords with ACL SETUSER, or set the initial one in resp.password\r\n")
}

func TestErrorStatsNameOnlyErrorCodes(t *testing.T) {
	srv, err := New(DefaultConfig(), newMemBackend())
	if err != nil {
		t.Fatal(err)
	}
	defer srv.Close()
	srv.meter.Reject(nil, "my:own#error happened")
	srv.meter.Reject(nil, "MY_ERROR happened")
	if list := srv.InfoErrorStats(); len(list) != 2 || list[0].Name != "errorstat_ERR" || list[1].Name != "errorstat_MY_ERROR" {
		t.Errorf("errorstats = %v, want errorstat_ERR and errorstat_MY_ERROR", list)
	}
}
