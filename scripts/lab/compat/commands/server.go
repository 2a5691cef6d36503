package commands

import (
	"fmt"
	"regexp"
	"strconv"
)

// server is one of the compared servers.
type server struct {
	name   string
	addr   string
	ctl    *conn
	nodes  []*conn // connections to all nodes of phonond; none for Redis
	groups bool    // the server spreads its keys over several Raft groups
}

func newServer(name, addr string) (*server, error) {
	ctl, err := dial(addr, 2)
	if err != nil {
		return nil, err
	}
	s := &server{name: name, addr: addr, ctl: ctl}
	list, err := ctl.do("PHONON.MEMBERS")
	if err != nil || list.IsError() {
		return s, err // redis-server rejects PHONON.MEMBERS, and has no nodes to list
	}
	for _, node := range list.Elems {
		c, err := dial(node.Field("resp_addr").Str, 2)
		if err != nil {
			return nil, err
		}
		s.nodes = append(s.nodes, c)
	}
	return s, nil
}

var (
	blockedClients = regexp.MustCompile(`blocked_clients:(\d+)`)
	groupWaiting   = regexp.MustCompile(`(?m)^group_.*,waiting=(\d+),`)
)

// blocked reports whether exactly n clients are blocked. phonond counts a client before its request has reached
// the group's leader, and until then another client's command can overtake it, so the leaders' counts must add
// up to n too.
func (s *server) blocked(n int) (bool, error) {
	clients, err := sum(s.ctl, "clients", blockedClients)
	if err != nil || clients != n || len(s.nodes) == 0 {
		return err == nil && clients == n, err
	}
	known := 0
	for _, node := range s.nodes {
		here, err := sum(node, "phonond", groupWaiting)
		if err != nil {
			return false, err
		}
		known += here
	}
	return known == n, nil
}

// sum adds up all values of a field in one INFO section.
func sum(c *conn, section string, field *regexp.Regexp) (total int, err error) {
	v, err := c.must("INFO", section)
	if err != nil {
		return 0, err
	}
	found := field.FindAllStringSubmatch(v.Str, -1)
	if found == nil {
		return 0, fmt.Errorf("INFO %s has no %v", section, field)
	}
	for _, m := range found {
		n, err := strconv.Atoi(m[1])
		if err != nil {
			return 0, err
		}
		total += n
	}
	return total, nil
}

// clean restores the initial state of the server.
func (s *server) clean() error {
	if err := waitUntil("wait for all clients to unblock", func() (bool, error) { return s.blocked(0) }); err != nil {
		return err
	}
	_, err := s.ctl.pipe([][]string{
		{"FLUSHALL"},
		{"SCRIPT", "FLUSH"},
		{"FUNCTION", "FLUSH"},
		{"CONFIG", "SET", "notify-keyspace-events", ""},
	})
	return err
}
