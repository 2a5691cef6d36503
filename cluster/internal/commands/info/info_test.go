package info

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/route"
	"phonond/cluster/status"
	"phonond/redisproto"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// emptyBackend is a backend without data commands.
type emptyBackend struct{ redisproto.Backend }

func (emptyBackend) Specs() []*command.Spec      { return nil }
func (emptyBackend) Loading() (resp.Value, bool) { return resp.Value{}, false }

// lastReply sends inline commands to a server, reads one reply line for each, and returns the last.
func lastReply(t *testing.T, conf *config.Config, lines ...string) string {
	t.Helper()
	c := &Commands{Config: conf}
	rc := redisproto.DefaultConfig()
	rc.Commands, rc.Mode = c.All(), Mode(conf)
	srv, err := redisproto.New(rc, emptyBackend{})
	if err != nil {
		t.Fatal(err)
	}
	defer srv.Close()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go srv.Serve(ln)
	conn, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	replies := bufio.NewReader(conn)
	last := ""
	for _, line := range lines {
		if _, err := io.WriteString(conn, line+"\r\n"); err != nil {
			t.Fatal(err)
		}
		if last, err = replies.ReadString('\n'); err != nil {
			t.Fatal(err)
		}
	}
	return last
}

// rueidis and valkey-go treat a server as a Redis Cluster if it answers CLUSTER SLOTS.
func TestClusterDetectingClientLibrariesSeeStandaloneRedis(t *testing.T) {
	const refused, slot = "-ERR This instance has cluster support disabled\r\n", ":12182\r\n"
	for _, tt := range []struct {
		library string
		enabled bool
		want    string
	}{
		{"rueidis", false, refused}, {"valkey", false, refused}, {"go-redis(,go1.26)", false, slot}, {"rueidis", true, slot},
	} {
		conf := config.Default()
		conf.RESP.ClusterEnabled = tt.enabled
		if got := lastReply(t, conf, "CLIENT SETINFO LIB-NAME "+tt.library, "CLUSTER KEYSLOT foo"); got != tt.want {
			t.Errorf("library %s, cluster_enabled %v: CLUSTER KEYSLOT = %q, want %q", tt.library, tt.enabled, got, tt.want)
		}
	}
}

// Monitoring tools alert on an old rdb_last_save_time.
func TestInfoReportsRecentLastSaveTime(t *testing.T) {
	now := time.Now()
	c := &Commands{
		Started: now.Add(-48 * time.Hour),
		Router:  new(late.Value[*route.Router]),
		State:   new(metadata.State),
		Disk:    unwatchedDisk{},
	}
	for _, f := range c.infoPersistence() {
		if f.Name == "rdb_last_save_time" && f.Value >= fmt.Sprint(now.Unix()) {
			return
		}
	}
	t.Error("rdb_last_save_time is missing or in the past")
}

type unwatchedDisk struct{}

func (unwatchedDisk) Space() status.Space { return status.Space{} }
func (unwatchedDisk) Enabled() bool       { return false }
