package sim

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/test/sim/messages"
	"phonond/redisproto/resp"
	"phonond/scripts/lab/history/suite"
)

const (
	messagesDatabase = echoDatabase + 1
	firstPublisherID = lateKeepAliveID + 1
	publishers       = 2
	messageChannel   = "released"
	// requiredMessages counts the deliveries whose absence would have been a violation.
	requiredMessages = "required messages"

	publishingScript = "redis.call('sadd', KEYS[1], 1); return redis.call(ARGV[1], ARGV[2], ARGV[3])"
)

// messageKey begins the name of the key that each write creates. It migrates with the keys of the first workload.
func (r *run) messageKey() string { return "{" + workloadPrefixes[r.plan.workloads[0]][0] + "message}" }

// keepsLinks lists the faults that break no connection between two running nodes.
var keepsLinks = strings.Fields("crash crash-all crash-at-write move terminate transfer disk-stall disk-slow disk-fail " +
	"disk-full disk-low wipe place may-restart upgrade-hold wall clock-set memory restore late-commit withdrawn-script")

// startMessages starts writers that publish in each way, and a subscriber on each node. The returned function checks
// them, once the writers have stopped.
func (r *run) startMessages(clients *sync.WaitGroup) (check func()) {
	r.until(func() error { // as the workload "order" sets it
		return r.expect(r.cluster.Names()[0], [][]string{{"CONFIG", "SET", "notify-keyspace-events", "K$x"}}, "OK")
	})
	if r.has("place") || r.has("region") || r.has("recover") {
		r.messages.Unorder()
	}
	ctx, cancel := context.WithCancel(context.Background())
	var subscribers sync.WaitGroup
	for _, node := range r.cluster.Names() {
		subscribers.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(200 * time.Millisecond) {
				r.subscribe(ctx, node)
			}
		})
	}
	for i := range publishers {
		r.startPublisher(clients, firstPublisherID+i)
	}
	return func() {
		r.requiredMessages = r.messages.Check()
		cancel()
		subscribers.Wait()
	}
}

func (r *run) startPublisher(clients *sync.WaitGroup, client int) {
	rng := suite.Rand(r.seed, fmt.Sprint("publisher ", client))
	messageKey, previous := r.messageKey(), -1
	r.startClient(clients, r.dialerOf(client).in(messagesDatabase), client, 1, 40, r.plan.thinkTime, true, func(_ string, conn suite.Conn) error {
		if previous >= 0 { // it may be committed although it was not acknowledged
			if v, _ := oneByOne(conn)("EXISTS", fmt.Sprint(messageKey, previous)); v.Int == 1 {
				r.messages.Committed(previous)
			}
		}
		previous = r.messages.Begin()
		id, publish := strconv.Itoa(previous), pick(rng, []string{"PUBLISH", "SPUBLISH"})
		replies, err := conn.Pipe(pick(rng, [][][]string{
			{{"EVAL", publishingScript, "1", messageKey + id, publish, messageChannel, id}},
			{{"MULTI"}, {"SADD", messageKey + id, "1"}, {publish, messageChannel, id}, {"EXEC"}},
			{{"SET", messageKey + id, "1"}},
		}))
		if err == nil && !replies[len(replies)-1].IsError() {
			r.messages.Committed(previous)
			previous = -1
		}
		return err
	})
}

// subscribe records the messages on one connection, for as long as that lasts.
func (r *run) subscribe(ctx context.Context, node string) {
	client, err := r.dial(node)
	if err != nil {
		return
	}
	defer client.Close()
	defer context.AfterFunc(ctx, client.Close)()
	events := fmt.Sprintf("__keyspace@%d__:%s", messagesDatabase, r.messageKey())
	subscriptions := [][]string{{"SUBSCRIBE", messageChannel}, {"SSUBSCRIBE", messageChannel}, {"PSUBSCRIBE", events + "*"}}
	conn := timedConn{Client: client, run: r}
	replies, err := conn.Pipe(subscriptions)
	if err != nil || slices.ContainsFunc(replies, func(v resp.Value) bool { return len(v.Elems) != 3 || v.Elems[2].Int == 0 }) {
		return
	}
	s := r.messages.Subscribed(node)
	defer s.Disconnected()
	for v, err := conn.Next(); err == nil; v, err = conn.Next() {
		id, _ := strconv.Atoi(strings.TrimPrefix(v.Elems[2].Str, events))
		s.Received(id, r.has("recover"))
	}
}

// observedOutbox tells the checker when a replica lacks earlier messages, and when it leads.
type observedOutbox struct {
	group.Outbox
	history *messages.History
	replica string
	term    uint64
}

func (r *run) observeOutbox(c *group.Config) {
	if c.Outbox != nil {
		o := &observedOutbox{Outbox: c.Outbox, history: r.messages, replica: c.Name + " " + c.Replica}
		o.history.Forgot(o.replica)
		c.Outbox = o
	}
}

func (o *observedOutbox) Applied(e group.Applied) {
	if e.Term > o.term {
		o.term = e.Term
		o.history.Leads(o.replica)
	}
	o.Outbox.Applied(e)
}

func (o *observedOutbox) Restored(index, lastEvents uint64) {
	o.history.Forgot(o.replica)
	o.Outbox.Restored(index, lastEvents)
}
