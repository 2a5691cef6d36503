package redisproto

import (
	"context"
	"fmt"
	"maps"
	"strconv"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

func slot(db int, key []byte) string { return fmt.Sprint(db, " ", string(key)) }

func (m *memBackend) ChangeUsers(_ context.Context, change UsersChange) ([]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	rules := maps.Clone(m.users)
	if rules == nil {
		rules = map[string]string{}
	}
	if _, err := change(rules); err != nil {
		return nil, err
	}
	m.users = rules
	for _, s := range m.servers {
		s.SetUsers(rules)
	}
	return nil, nil
}

func (m *memBackend) Loading() (resp.Value, bool) { return resp.Value{}, false }

func (m *memBackend) Watch(_ context.Context, db int, keys [][]byte) ([]command.KeyVersion, resp.Value) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var versions []command.KeyVersion
	for _, key := range keys {
		if string(key) == "elsewhere" {
			return nil, resp.ErrCrossSlot
		}
		versions = append(versions, command.KeyVersion{DB: db, Key: key, Version: m.versions[slot(db, key)]})
	}
	return versions, resp.Value{}
}

func (m *memBackend) Exec(_ context.Context, watched []command.KeyVersion, calls []command.Call) resp.Value {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.execs = append(m.execs, len(calls))
	for _, w := range watched {
		if m.versions[slot(w.DB, w.Key)] != w.Version {
			return resp.NullArray
		}
	}
	replies := []resp.Value{}
	for _, call := range calls {
		if call.Spec.FirstKey > 0 && string(call.Args[call.Spec.FirstKey]) == "elsewhere" {
			return resp.ErrCrossSlot
		}
		replies = append(replies, m.one(call))
	}
	return resp.List(replies...)
}

// Timeout returns -1 (do not block) for a BLPOP whose timeout is the word "now".
func (m *memBackend) Timeout(call command.Call) (time.Duration, resp.Value) {
	if string(call.Args[len(call.Args)-1]) == "now" {
		return -1, resp.Value{}
	}
	seconds, err := strconv.ParseFloat(string(call.Args[len(call.Args)-1]), 64)
	switch {
	case err != nil:
		return 0, resp.Err("ERR timeout is not a float or out of range")
	case seconds < 0:
		return 0, resp.Err("ERR timeout is negative")
	}
	return time.Duration(seconds * float64(time.Second)), resp.Value{}
}

func (m *memBackend) Wait(ctx context.Context, call command.Call, _ func(resp.Value)) (resp.Value, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.waiting++
	defer func() { m.waiting-- }()
	for {
		if reply := m.one(call); reply.Kind != resp.NilArray {
			return reply, true
		}
		pushed := m.pushed
		m.mu.Unlock()
		select {
		case <-pushed:
		case <-ctx.Done():
		}
		m.mu.Lock()
		if ctx.Err() != nil {
			return resp.Value{}, false
		}
	}
}

// waits returns the number of blocked clients.
func (m *memBackend) waits() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.waiting
}

func (m *memBackend) Undo(call command.Call, reply resp.Value) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.undone++
	list := slot(call.DB, []byte(reply.Elems[0].Str))
	m.lists[list] = append([]string{reply.Elems[1].Str}, m.lists[list]...)
}

func (m *memBackend) NoteWrite(*command.Written, *command.Spec, [][]byte) {}

func (m *memBackend) AssuredReplicas(command.Written) int { return m.replicas / 2 }

func (m *memBackend) AwaitReplicas(ctx context.Context, _ command.Written, enough int, once bool) int {
	if m.replicas < enough && !once {
		<-ctx.Done()
	}
	return m.replicas
}

func (m *memBackend) Track(context.Context) resp.Value { return m.trackErr }

// changed reports a key change to all servers.
func (m *memBackend) changed(call command.Call, key []byte) {
	for _, s := range m.servers {
		s.Invalidate([]command.KeyChange{{Key: string(key), By: call.TrackingID()}})
	}
}

// host registers a server for Publish, QueryNodes and ChangeUsers.
func (m *memBackend) host(s *Server) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.servers = append(m.servers, s)
}

func (m *memBackend) Publish(_ context.Context, messages []Message) []int {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.publishes = append(m.publishes, len(messages))
	counts := make([]int, len(messages))
	for _, s := range m.servers {
		for i, n := range s.Deliver(messages) {
			counts[i] += n
		}
	}
	return counts
}

// Publish asks every server, so the backend needs no subscriber counts.
func (*memBackend) SetSubscribers(Topic, int)                {}
func (*memBackend) AnnounceSubscribers(context.Context) bool { return true }

func (m *memBackend) QueryNodes(_ context.Context, query [][]byte) (answers []resp.Value, _ []string, errReply resp.Value) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.servers {
		answers = append(answers, s.HandleQuery(query))
	}
	return answers, nil, errReply
}
