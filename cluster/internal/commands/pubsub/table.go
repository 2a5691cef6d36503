package pubsub

import (
	"phonond/redisproto"
	"phonond/redisproto/glob"
)

// table holds the subscriber counts of one node.
type table struct {
	channels, patterns map[redisproto.Topic]int // channels includes shard channels
}

func newTable() table {
	return table{channels: map[redisproto.Topic]int{}, patterns: map[redisproto.Topic]int{}}
}

func (t table) set(topic redisproto.Topic, count int) {
	m := t.channels
	if topic.Pattern {
		m = t.patterns
	}
	if count == 0 {
		delete(m, topic)
	} else {
		m[topic] = count
	}
}

// Count implements [redisproto.Subscribers].
func (t table) Count(topic redisproto.Topic) int { return t.channels[topic] + t.patterns[topic] }

// Topics implements [redisproto.Subscribers].
func (t table) Topics(yield func(redisproto.Topic) bool) {
	for _, m := range [...]map[redisproto.Topic]int{t.channels, t.patterns} {
		for topic := range m {
			if !yield(topic) {
				return
			}
		}
	}
}

func (t table) empty() bool { return len(t.channels)+len(t.patterns) == 0 }

// count returns the number of receivers of a message, as [redisproto.Server.Deliver] would.
func (t table) count(shard bool, channel string) int {
	n := t.channels[redisproto.Topic{Shard: shard, Name: channel}]
	if shard {
		return n
	}
	for pattern, subscribers := range t.patterns {
		if glob.Match(pattern.Name, channel) {
			n += subscribers
		}
	}
	return n
}
