package redisproto

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// CLIENT LIST, KILL and UNBLOCK find a client on another node by id or address.
func TestClientCommandsReachClientsOnOtherNodes(t *testing.T) {
	m := newMemBackend()
	srv, here := start(t, DefaultConfig(), m)
	other, there := start(t, DefaultConfig(), m)
	srv.SetNode(1, time.Now())
	other.SetNode(2, time.Now())
	p, q := dial(t, here), dial(t, there)
	own, id := fmt.Sprint(lastID(t, p)), fmt.Sprint(lastID(t, q))
	q.send(cmd("BLPOP", "l", "0"))
	eventually(t, "the client to wait", func() bool { return m.waits() == 1 })
	p.exchange(cmd("CLIENT", "UNBLOCK", id, "ERROR"), ":1\r\n")
	q.want("-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n")
	p.exchange(cmd("CLIENT", "UNBLOCK", id), ":0\r\n")
	text := converse(t, here, lines("CLIENT LIST ID "+own+" "+id+" 7"))
	if strings.Count(text, " addr=") != 2 || !strings.Contains(text, "id="+id+" addr="+q.LocalAddr().String()) {
		t.Errorf("CLIENT LIST ID = %s, want the local and the remote client", text)
	}
	p.exchange(cmd("CLIENT", "KILL", "ID", id, "TYPE", "pubsub"), ":0\r\n")
	p.exchange(cmd("CLIENT", "KILL", "ID", id), ":1\r\n")
	q.wantEnd()
	p.exchange(cmd("CLIENT", "KILL", "ID", own), ":0\r\n") // CLIENT KILL skips the calling client by default
	p.exchange(cmd("CLIENT", "KILL", "ID", id), ":0\r\n")

	q = dial(t, there)
	q.exchange(cmd("PING"), "+PONG\r\n")
	address := q.LocalAddr().String()
	p.exchange(cmd("CLIENT", "KILL", "ADDR", "", "SKIPME", "no"), ":0\r\n")
	p.exchange(cmd("CLIENT", "KILL", "LADDR", "", "SKIPME", "no"), ":0\r\n")
	p.exchange(cmd("CLIENT", "KILL", "ADDR", address, "TYPE", "pubsub"), ":0\r\n")
	p.exchange(cmd("CLIENT", "KILL", "ADDR", address), ":1\r\n")
	q.wantEnd()
	p.exchange(cmd("CLIENT", "KILL", address), "-ERR No such client\r\n")
	q = dial(t, there)
	q.exchange(cmd("PING"), "+PONG\r\n")
	p.exchange(cmd("CLIENT", "KILL", q.LocalAddr().String()), "+OK\r\n")
	q.wantEnd()
	p.exchange(cmd("CLIENT", "KILL", "ADDR", p.LocalAddr().String()), ":0\r\n") // CLIENT KILL skips the calling client by default
}

func TestClientIDsIncreaseAndFitIn53Bits(t *testing.T) {
	started := idEpoch.Add(10 * 365 * 24 * time.Hour)
	first, second := new(Server), new(Server)
	first.SetNode(NodeNumbers-1, started)
	second.SetNode(NodeNumbers-1, started.Add(time.Second)) // simulate a restart of the node one second later
	last := int64(0)
	for _, s := range []*Server{first, second} {
		s.clients.byID = map[int64]*Client{}
		s.clients.limit.Store(clientsPerSecond)
		for range clientsPerSecond {
			id := register(&s.clients).id
			if id <= last || id >= 1<<53 {
				t.Fatalf("id %d follows %d, want increasing ids below 2^53", id, last)
			}
			last = id
		}
	}
}

func register(r *registry) *Client {
	c, _ := r.add(func(id int64) *Client { return &Client{id: id} })
	return c
}

func TestClientIDsInUseAreSkipped(t *testing.T) {
	r := registry{byID: map[int64]*Client{}, node: 1, last: 1<<countBits - 2}
	r.limit.Store(3)
	for i := range 3 {
		if c := register(&r); len(r.all()) != i+1 || r.get(c.id) != c || c.id>>countBits != 1 {
			t.Fatalf("id %x is in use or has the wrong node number", c.id)
		}
		r.last--
	}
}

func TestRegistryTellsFullFromRefusing(t *testing.T) {
	r := registry{byID: map[int64]*Client{}}
	r.limit.Store(1)
	refuses := func(wantFull bool) {
		t.Helper()
		if c, full := r.add(nil); c != nil || full != wantFull {
			t.Errorf("add = %v, %v; want nil, %v", c, full, wantFull)
		}
	}
	first := register(&r)
	refuses(true)
	r.remove(first.id)
	r.rejecting.Store(true)
	refuses(false)
	r.rejecting.Store(false)
	r.remove(register(&r).id)
	r.closed.Store(true)
	refuses(false)
}
