package clustertest

import (
	"slices"
	"strings"
	"sync"

	"phonond/scripts/harness/respclient"
)

// Subscriber is a Pub/Sub client that collects the messages it receives.
type Subscriber struct {
	client *Client
	done   sync.WaitGroup

	mu  sync.Mutex
	got []string
}

// Subscribe connects to a node and sends a command such as SUBSCRIBE. It returns when all channels or patterns
// are confirmed.
func (c *Cluster) Subscribe(name, command string, channels ...string) *Subscriber {
	c.t.Helper()
	return c.Client(name).Subscribe(command, channels...)
}

// Subscribe is like [Cluster.Subscribe] on an existing connection.
func (c *Client) Subscribe(command string, channels ...string) *Subscriber {
	c.t.Helper()
	s := &Subscriber{client: c}
	if _, err := s.client.conn.Write(respclient.AppendCommand(nil, append([]string{command}, channels...)...)); err != nil {
		c.t.Fatal(err)
	}
	for range channels {
		v, err := respclient.Read(s.client.r)
		if err != nil || v.IsError() || len(v.Elems) != 3 || !strings.EqualFold(v.Elems[0].Str, command) {
			c.t.Fatalf("%s %q at %s: %+v, %v", command, channels, c.conn.RemoteAddr(), v, err)
		}
	}
	s.done.Go(s.read)
	return s
}

// read collects the channel and payload of each message.
func (s *Subscriber) read() {
	for {
		v, err := respclient.Read(s.client.r)
		if err != nil {
			return
		}
		words := []string{"not a message"}
		if n := len(v.Elems); n >= 3 && strings.HasSuffix(v.Elems[0].Str, "message") {
			words = []string{v.Elems[n-2].Str, v.Elems[n-1].Str}
		}
		s.mu.Lock()
		s.got = append(s.got, strings.Join(words, " "))
		s.mu.Unlock()
	}
}

// Got returns the messages received so far, in order, each as "channel payload".
func (s *Subscriber) Got() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.got)
}

// Close closes the connection.
func (s *Subscriber) Close() {
	s.client.Close()
	s.done.Wait()
}
