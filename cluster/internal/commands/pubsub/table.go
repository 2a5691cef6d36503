package pubsub

import (
	"maps"

	"phonond/redisproto"
	"phonond/redisproto/glob"
)

// table holds the subscriber counts of one node.
type table struct {
	counts   map[redisproto.Topic]int
	patterns map[string]*glob.Pattern // the patterns among the topics, compiled
}

func newTable() table {
	return table{counts: map[redisproto.Topic]int{}, patterns: map[string]*glob.Pattern{}}
}

func (t table) set(topic redisproto.Topic, count int) {
	if count == 0 {
		delete(t.counts, topic)
	} else {
		t.counts[topic] = count
	}
	switch {
	case !topic.Pattern:
	case count == 0:
		delete(t.patterns, topic.Name)
	case t.patterns[topic.Name] == nil:
		t.patterns[topic.Name] = glob.Compile(topic.Name)
	}
}

// Count implements [redisproto.Subscribers].
func (t table) Count(topic redisproto.Topic) int { return t.counts[topic] }

// Topics implements [redisproto.Subscribers].
func (t table) Topics(yield func(redisproto.Topic) bool) { maps.Keys(t.counts)(yield) }

func (t table) empty() bool { return len(t.counts) == 0 }

// count returns the number of receivers of a message, as [redisproto.Server.Deliver] would.
func (t table) count(shard bool, channel string) int {
	n := t.counts[redisproto.Topic{Shard: shard, Name: channel}]
	if shard {
		return n
	}
	for name, pattern := range t.patterns {
		if pattern.Match(channel) {
			n += t.counts[redisproto.Topic{Pattern: true, Name: name}]
		}
	}
	return n
}
