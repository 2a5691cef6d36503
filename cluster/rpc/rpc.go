// Package rpc asks nodes what no group's state contains, such as the condition of their disks, and answers what other nodes
// ask. Each part of the node says which questions it answers.
package rpc

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"
)

// Handler answers one kind of question.
type Handler func(in []byte) (out []byte, err error)

// JSON makes an answer of a function whose argument and result are sent as JSON.
func JSON[Q, A any](f func(Q) (A, error)) Handler {
	return func(in []byte) ([]byte, error) {
		var q Q
		if len(in) > 0 {
			if err := json.Unmarshal(in, &q); err != nil {
				return nil, err
			}
		}
		a, err := f(q)
		if err != nil {
			return nil, err
		}
		return json.Marshal(a)
	}
}

// Action makes an answer of a function that does something for another node. The answer is empty, or says why it was not done.
func Action[Q any](f func(Q) error) Handler {
	return func(in []byte) ([]byte, error) {
		var q Q
		if err := json.Unmarshal(in, &q); err != nil {
			return nil, err
		}
		if err := f(q); err != nil {
			return []byte(err.Error()), nil
		}
		return nil, nil
	}
}

// Peers are the nodes of a cluster, as one of them reaches the others.
type Peers struct {
	Self  string          // the id of this node
	Ctx   context.Context // ends when this node stops
	Nodes func() []string // the ids of all nodes
	// Send sends a question to another node.
	Send    func(ctx context.Context, node, question string, in []byte) ([]byte, error)
	answers map[string]Handler
}

// Register adds answers by the names of their questions. Call it before other nodes can ask.
func (p *Peers) Register(answers map[string]Handler) {
	if p.answers == nil {
		p.answers = map[string]Handler{}
	}
	for question, a := range answers {
		if p.answers[question] != nil {
			panic("two answers to the question " + question)
		}
		p.answers[question] = a
	}
}

// Answer answers a question of another node.
func (p *Peers) Answer(question string, in []byte) ([]byte, error) {
	a := p.answers[question]
	if a == nil {
		return nil, fmt.Errorf("unknown question %q", question)
	}
	return a(in)
}

// Call asks a node, which may be this one.
func (p *Peers) Call(ctx context.Context, node, question string, in []byte) ([]byte, error) {
	if node == p.Self {
		return p.Answer(question, in)
	}
	return p.Send(ctx, node, question, in)
}

// CallJSON does the same for a question whose text and answer are sent as JSON. q is nil if the question has no text.
func CallJSON[A any](ctx context.Context, p *Peers, node, question string, q any) (a A, err error) {
	var in []byte
	if q != nil {
		if in, err = json.Marshal(q); err != nil {
			return a, err
		}
	}
	out, err := p.Call(ctx, node, question, in)
	if err != nil {
		return a, err
	}
	return a, json.Unmarshal(out, &a)
}

// Timeout is how long a node waits for the answer of another one.
const Timeout = 2 * time.Second

// CallAll calls a function for all nodes at once, which asks the node. It returns the answers that arrive in time, by node.
func CallAll[A any](p *Peers, ask func(ctx context.Context, node string) (A, error)) map[string]A {
	ctx, cancel := context.WithTimeout(p.Ctx, Timeout)
	defer cancel()
	answers := map[string]A{}
	var mu sync.Mutex
	var asking sync.WaitGroup
	for _, node := range p.Nodes() {
		asking.Go(func() {
			if a, err := ask(ctx, node); err == nil {
				mu.Lock()
				answers[node] = a
				mu.Unlock()
			}
		})
	}
	asking.Wait()
	return answers
}

// CallAllJSON asks all nodes the same question, whose text and answer are sent as JSON.
func CallAllJSON[A any](p *Peers, question string, q any) map[string]A {
	return CallAll(p, func(ctx context.Context, node string) (A, error) { return CallJSON[A](ctx, p, node, question, q) })
}
