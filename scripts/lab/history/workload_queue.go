package history

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"phonond/redisproto/resp"
)

// QueueWorkload generates producers and blocking consumers. Each element is pushed once, into one of two lists
// or a sorted set with the same hash tag; a third list receives moved elements. [queueChecker] states the
// guarantees.
type QueueWorkload struct {
	name string
	seed uint64
}

// NewQueueWorkload returns a workload on one set of queues. name must be unique in a history.
func NewQueueWorkload(rng *rand.Rand, name string) *QueueWorkload {
	return &QueueWorkload{name: "{" + name + "}", seed: rng.Uint64()}
}

func (q *QueueWorkload) key(part string) string { return q.name + part }

// worker is the state common to producers and consumers. Only one goroutine may use each.
type worker struct {
	q      *QueueWorkload
	number int
	rng    *rand.Rand
	list   string // list and other are the keys of the workload's two lists, in either order
	other  string
	zset   string
}

func (q *QueueWorkload) worker(number int) worker {
	return worker{
		q:      q,
		number: number,
		rng:    rand.New(rand.NewPCG(q.seed, uint64(number))),
		list:   q.key("l"),
		other:  q.key("m"),
		zset:   q.key("z"),
	}
}

// Producer is a client that pushes elements.
type Producer struct {
	worker
	pushed  int
	unknown bool // true if the last EVALSHA failed with NOSCRIPT
}

// Producer returns a producer. number must be unique in the history.
func (q *QueueWorkload) Producer(number int) *Producer { return &Producer{worker: q.worker(number)} }

// element returns a unique element.
func (p *Producer) element() string {
	p.pushed++
	return fmt.Sprintf("p%d-%d", p.number, p.pushed)
}

// Step pushes elements and records the operation, as [KVClient.Step] does.
func (p *Producer) Step(r *Recorder, node string, do SendFunc) error {
	if p.rng.IntN(2) == 0 {
		p.list, p.other = p.other, p.list
	}
	switch p.rng.IntN(10) {
	case 0, 1:
		_, err := r.Exec(p.number, node, nil, [][]string{p.push(), p.push(), p.push()}, do)
		return err
	case 2, 3:
		return p.fill(r, node, do)
	case 4:
		_, err := r.Pipeline(p.number, node, [][]string{p.push(), p.push()}, do)
		return err
	}
	_, err := r.Pipeline(p.number, node, [][]string{p.push()}, do)
	return err
}

func (p *Producer) push() []string {
	switch p.rng.IntN(6) {
	case 0, 1:
		return cmd("RPUSH", p.list, p.element())
	case 2:
		return cmd("LPUSH", p.list, p.element())
	case 3:
		return cmd("RPUSH", p.list, p.element(), p.element(), p.element())
	case 4:
		return cmd("ZADD", p.zset, strconv.Itoa(p.rng.IntN(100)), p.element(), strconv.Itoa(p.rng.IntN(100)), p.element())
	}
	return cmd("ZADD", p.zset, strconv.Itoa(p.rng.IntN(100)), p.element())
}

// fill pushes elements with a script.
func (p *Producer) fill(r *Recorder, node string, do SendFunc) error {
	args := cmd("EVALSHA", fillScript.sha)
	if p.unknown {
		args = cmd("EVAL", fillScript.text)
	}
	args = append(args, "2", p.list, p.other, p.element(), p.element())
	replies, err := r.Pipeline(p.number, node, [][]string{args}, do)
	p.unknown = err == nil && replies[0].Str == resp.ErrNoScript.Str
	return err
}

// Consumer is a client that pops elements with blocking commands.
type Consumer struct{ worker }

// Consumer returns a consumer. number must be unique in the history.
func (q *QueueWorkload) Consumer(number int) *Consumer { return &Consumer{worker: q.worker(number)} }

// The range of a consumer's timeouts, and the longest it blocks before it disconnects.
const (
	minTimeout = 100 * time.Millisecond
	maxTimeout = 5 * time.Second
	maxBlock   = 12 * time.Second
)

// Step sends and records one blocking command. do sends it and waits for the reply without a timeout. When the
// consumer has waited long enough, or leave is closed, it calls hangUp to close the connection; do must still
// return a reply that was already in flight. After an error, the connection must be closed.
func (c *Consumer) Step(r *Recorder, node string, do SendFunc, hangUp func(), leave <-chan struct{}) error {
	timeout, stay := randomBlock(c.rng)
	_, err := r.doBlocking(c.number, node, c.pop(timeout), stay, do, hangUp, leave)
	return err
}

// randomBlock returns the timeout of a blocking command and the time after which the client disconnects. 0
// means never; at most one of them is 0.
func randomBlock(rng *rand.Rand) (timeout, stay time.Duration) {
	between := func(min, max time.Duration) time.Duration {
		x := rng.Float64()
		return min + time.Duration(x*x*float64(max-min))
	}
	stay = between(minTimeout, maxBlock)
	if rng.IntN(3) > 0 {
		timeout = between(minTimeout, maxTimeout)
		if rng.IntN(4) > 0 {
			stay = 0 // never disconnect; wait for the reply
		}
	}
	return timeout, stay
}

// pop returns a blocking pop command.
func (c *Consumer) pop(timeout time.Duration) []string {
	seconds := strconv.FormatFloat(timeout.Seconds(), 'f', 3, 64)
	if c.rng.IntN(2) == 0 {
		c.list, c.other = c.other, c.list
	}
	done := c.q.key("done")
	list := [][]string{
		cmd("BLPOP", c.list, c.other, seconds), cmd("BRPOP", c.other, c.list, seconds),
		cmd("BLPOP", c.list, seconds), cmd("BRPOP", c.list, seconds),
		cmd("BLMOVE", c.list, done, "LEFT", "RIGHT", seconds), cmd("BRPOPLPUSH", c.list, done, seconds),
		cmd("BLMPOP", seconds, "2", c.list, c.other, "RIGHT", "COUNT", "2"), cmd("BLMPOP", seconds, "1", c.list, "LEFT"),
		cmd("BZPOPMIN", c.zset, seconds), cmd("BZPOPMAX", c.zset, seconds),
		cmd("BZMPOP", seconds, "1", c.zset, "MIN", "COUNT", "2"),
	}
	return list[c.rng.IntN(len(list))]
}
