package history

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/resp"
)

// errHungUp is returned along with a reply if the client has already closed the connection.
var errHungUp = errors.New("history: the client has hung up")

// doBlocking records a command that may block. It calls hangUp to disconnect once the duration stay (if not 0)
// has passed, or when the channel leave is closed.
func (r *Recorder) doBlocking(
	client int, node string, args []string, stay time.Duration, do SendFunc, hangUp func(), leave <-chan struct{},
) (resp.Value, error) {
	var gone atomic.Bool
	var left time.Duration // when the client hung up; the node notices later
	var watching sync.WaitGroup
	answered := make(chan struct{})
	watching.Go(func() {
		var enough <-chan time.Time
		if stay > 0 {
			timer := time.NewTimer(stay)
			defer timer.Stop()
			enough = timer.C
		}
		select {
		case <-answered:
			return
		case <-enough:
		case <-leave:
		}
		r.mu.Lock()
		left = r.timestamp()
		r.mu.Unlock()
		gone.Store(true)
		hangUp()
	})
	first := r.begin(client, node, [][]string{args})
	replies, err := do([][]string{args})
	if err == nil && len(replies) < 1 {
		err = errTooFew
	}
	r.end(first, 1, replies, err)
	r.mu.Lock()
	r.ops[first].Disconnected = err != nil && gone.Load()
	if r.ops[first].Disconnected {
		r.ops[first].Return = left
	}
	r.mu.Unlock()
	close(answered)
	watching.Wait()
	switch {
	case err != nil:
		return resp.Value{}, err
	case gone.Load():
		return replies[0], errHungUp
	}
	return replies[0], nil
}
