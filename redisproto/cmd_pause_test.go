package redisproto

import (
	"testing"
	"time"
)

func TestClientCommandRepliesMatchRedis(t *testing.T) {
	_, mine := start(t, DefaultConfig(), newMemBackend())
	compare(t, mine, realRedis(t), []string{
		lines("CLIENT PAUSE", "CLIENT PAUSE x", "CLIENT PAUSE -1", "CLIENT PAUSE 1 foo", "CLIENT PAUSE 1 write x",
			"CLIENT PAUSE 0", "CLIENT PAUSE 1", "PING", "CLIENT UNPAUSE",
			"CLIENT UNPAUSE x", "CLIENT PAUSE 100000 write", "GET nosuch", "CLIENT UNPAUSE", "SET k v"),
		lines("CLIENT TRACKINGINFO", "CLIENT TRACKINGINFO x", "CLIENT GETREDIR", "CLIENT CACHING yes",
			"CLIENT TRACKING off", "CLIENT TRACKING", "CLIENT TRACKING foo",
			"CLIENT TRACKING on foo", "CLIENT TRACKING off foo", "CLIENT TRACKING on REDIRECT", "HELLO 3", "CLIENT TRACKINGINFO"),
		lines("COMMAND GETKEYSANDFLAGS", "COMMAND GETKEYSANDFLAGS set a b", "COMMAND GETKEYSANDFLAGS set a b GET", "COMMAND GETKEYSANDFLAGS nosuch a",
			"COMMAND GETKEYSANDFLAGS mset a b c d", "COMMAND GETKEYSANDFLAGS get", "COMMAND GETKEYSANDFLAGS eval x 1 a", "COMMAND GETKEYSANDFLAGS ping a",
			"COMMAND GETKEYSANDFLAGS object encoding k", "HELLO 3", "COMMAND GETKEYSANDFLAGS set a b"),
	})
}

func TestClientPauseDelaysCommands(t *testing.T) {
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	admin, reader, writer, gone := dial(t, addr), dial(t, addr), dial(t, addr), dial(t, addr)
	admin.exchange(cmd("CLIENT", "PAUSE", "1000000", "WRITE"), "+OK\r\n")
	writer.send(cmd("GET", "k") + cmd("SET", "k", "1") + cmd("GET", "k"))
	gone.send(cmd("SET", "k", "2"))
	writer.want("$-1\r\n") // the command pipelined before the paused SET is still answered
	eventually(t, "two clients to wait", func() bool { return srv.clients.blocked.Load() == 2 })
	reader.exchange(cmd("GET", "k"), "$-1\r\n")
	gone.Conn.Close()
	eventually(t, "one to be gone", func() bool { return srv.ClientCount() == 3 })
	admin.exchange(cmd("CLIENT", "PAUSE", "1"), "+OK\r\n") // the active pause keeps its later deadline, and now covers reads too
	reader.send(cmd("GET", "k"))
	eventually(t, "readers to wait, too", func() bool { return srv.clients.blocked.Load() == 2 })
	srv.pause.set(nil) // like CLIENT UNPAUSE, which would itself be paused
	writer.want("+OK\r\n$1\r\n1\r\n")
	reader.exchange("", "$")
	began := time.Now()
	admin.exchange(cmd("CLIENT", "PAUSE", "50", "ALL"), "+OK\r\n")
	admin.exchange(cmd("PING"), "+PONG\r\n")
	if d := time.Since(began); d < 30*time.Millisecond {
		t.Errorf("a pause of 50 ms lasted %v", d)
	}
}

func TestLongestPauseDoesNotOverflow(t *testing.T) {
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	dial(t, addr).exchange(cmd("CLIENT", "PAUSE", "9999999999999", "WRITE"), "+OK\r\n")
	if srv.Paused() == nil {
		t.Error("the server is not paused")
	}
}

func TestClientPauseWriteDelaysOnlyTransactionsThatWrite(t *testing.T) {
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	admin, reader, writer := dial(t, addr), dial(t, addr), dial(t, addr)
	writer.exchange(cmd("MULTI")+cmd("SET", "k", "1"), "+OK\r\n+QUEUED\r\n")
	admin.exchange(cmd("CLIENT", "PAUSE", "1000000", "WRITE"), "+OK\r\n")
	writer.send(cmd("EXEC"))
	eventually(t, "EXEC to wait", func() bool { return srv.clients.blocked.Load() == 1 })
	reader.exchange(cmd("MULTI")+cmd("GET", "k")+cmd("EXEC"), "+OK\r\n+QUEUED\r\n*1\r\n$-1\r\n")
	admin.exchange(cmd("CLIENT", "UNPAUSE"), "+OK\r\n")
	writer.want("*1\r\n+OK\r\n")
}

func TestClientPauseWriteIsRefusedWithOtherNodes(t *testing.T) {
	cfg := DefaultConfig()
	cfg.Nodes = func() int { return 2 }
	_, addr := start(t, cfg, newMemBackend())
	dial(t, addr).exchange(lines("CLIENT PAUSE 1000000 WRITE", "SET k v", "CLIENT PAUSE 1 ALL"), "-"+errPauseWrite.Str+"\r\n+OK\r\n+OK\r\n")
}
