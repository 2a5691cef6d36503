package history

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// StreamWorkload generates the clients of a stream with one consumer group. [streamChecker] states the
// guarantees.
type StreamWorkload struct {
	name string
	seed uint64

	mu     sync.Mutex
	number int // the index of the current stream
	left   int // operations left on the current stream
}

// NewStreamWorkload returns a workload whose keys start with name, which must be unique in a history.
func NewStreamWorkload(rng *rand.Rand, name string) *StreamWorkload {
	return &StreamWorkload{name: name, seed: rng.Uint64()}
}

// streamOps is the number of operations on one stream. It keeps the stream small enough to read in one reply.
const streamOps = 600

// consumerGroup is the name of the stream's only consumer group.
const consumerGroup = "g"

// key returns the current stream.
func (s *StreamWorkload) key() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.left--
	if s.left < 0 {
		s.number++
		s.left = streamOps
	}
	return fmt.Sprint(s.name, ":", s.number)
}

// StreamClient is one client of a [StreamWorkload]. Only one goroutine may use it.
type StreamClient struct {
	s      *StreamWorkload
	number int
	rng    *rand.Rand
	next   func() []string
	added  int
	streamState
}

// streamState is a client's state for the current stream.
type streamState struct {
	key     string
	last    string   // the id of the last entry read with XREAD, or "0"
	grouped bool     // true once the consumer group is known to exist
	held    []string // the ids of entries received from the group and not acknowledged
	others  []string // the ids of some entries that are pending for other consumers
}

// StreamClients is the number of clients that [StreamWorkload.Clients] returns.
const StreamClients = 5

// Clients returns two producers, two consumers and a reader, with consecutive ids from the given one. The ids
// must be unique in the history.
func (s *StreamWorkload) Clients(first int) (list []*StreamClient) {
	for i := range StreamClients {
		c := &StreamClient{s: s, number: first + i, rng: rand.New(rand.NewPCG(s.seed, uint64(first+i)))}
		c.next = []func() []string{c.produce, c.produce, c.consume, c.consume, c.read}[i]
		list = append(list, c)
	}
	return list
}

// Step sends and records one command, as [Consumer.Step] does. It returns within [maxBlock] plus the duration
// of a command.
func (c *StreamClient) Step(r *Recorder, node string, do SendFunc, hangUp func(), leave <-chan struct{}) error {
	if key := c.s.key(); key != c.key {
		c.streamState = streamState{key: key, last: "0"}
	}
	args := c.next()
	var stay time.Duration
	if i := slices.Index(args, "BLOCK"); i > 0 {
		var timeout time.Duration
		timeout, stay = randomBlock(c.rng)
		args[i+1] = strconv.FormatInt(timeout.Milliseconds(), 10)
	}
	v, err := r.doBlocking(c.number, node, args, stay, do, hangUp, leave)
	if Classify(v, err) == Answered {
		c.observe(&Op{Args: args, Reply: v})
	}
	return err
}

func (c *StreamClient) produce() []string {
	c.added++
	return cmd("XADD", c.key, "*", "v", fmt.Sprintf("p%d-%d", c.number, c.added))
}

func (c *StreamClient) read() []string {
	switch c.rng.IntN(8) {
	case 0, 1:
		return cmd("XRANGE", c.key, "-", "+")
	case 2:
		return cmd("XRANGE", c.key, "("+c.last, "+", "COUNT", "5")
	case 3:
		return cmd("XLEN", c.key)
	case 4, 5:
		return cmd("XREAD", "COUNT", "5", "STREAMS", c.key, c.last)
	}
	return cmd("XREAD", "COUNT", "5", "BLOCK", "", "STREAMS", c.key, c.last)
}

func (c *StreamClient) consume() []string {
	me, n := fmt.Sprint("c", c.number), c.rng.IntN(20)
	switch {
	case !c.grouped:
		return cmd("XGROUP", "CREATE", c.key, consumerGroup, "0", "MKSTREAM")
	case n == 0:
		return cmd("XREADGROUP", "GROUP", consumerGroup, me, "STREAMS", c.key, "0")
	case n == 1:
		return cmd("XPENDING", c.key, consumerGroup, "-", "+", "20")
	case n == 2:
		return cmd("XAUTOCLAIM", c.key, consumerGroup, me, "0", "0", "COUNT", "2")
	case n < 5 && len(c.others) > 0:
		return append(cmd("XCLAIM", c.key, consumerGroup, me, "0"), c.others[:1+c.rng.IntN(len(c.others))]...)
	case n < 12 && len(c.held) > 0:
		return append(cmd("XACK", c.key, consumerGroup), c.held[:1+c.rng.IntN(len(c.held))]...)
	case n < 16:
		return cmd("XREADGROUP", "GROUP", consumerGroup, me, "COUNT", strconv.Itoa(1+c.rng.IntN(4)), "STREAMS", c.key, ">")
	}
	return cmd("XREADGROUP", "GROUP", consumerGroup, me, "COUNT", "2", "BLOCK", "", "STREAMS", c.key, ">")
}

// observe updates the client's state from a reply.
func (c *StreamClient) observe(op *Op) {
	switch name := strings.ToLower(op.Args[0]); {
	case name == "xgroup":
		c.grouped = true
	case op.Reply.IsError():
		c.grouped = false // a recovery has lost the consumer group
	case name == "xread":
		for _, e := range entriesIn(op) {
			c.last = e.id.String()
		}
	case name == "xack":
		c.held = slices.DeleteFunc(c.held, func(id string) bool { return slices.Contains(op.Args[3:], id) })
	case name == "xpending":
		c.others = nil
		for _, p := range op.Reply.Elems {
			if p.Elems[1].Str != fmt.Sprint("c", c.number) {
				c.others = append(c.others, p.Elems[0].Str)
			}
		}
	case name == "xreadgroup", name == "xclaim", name == "xautoclaim":
		if name == "xreadgroup" && !readsNew(op.Args) {
			c.held = nil // the reply lists all of this consumer's pending entries, so rebuild the list
		}
		for _, e := range entriesIn(op) {
			if id := e.id.String(); !slices.Contains(c.held, id) {
				c.held = append(c.held, id)
			}
		}
	}
}
