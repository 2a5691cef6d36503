package sentinel

import (
	"fmt"
	"slices"

	"phonond/cluster/internal/commands/info"
	"phonond/redisproto"
)

// events returns the messages that announce the differences between two views, in the formats of Redis's sentinel.c.
//
// node-redis suspends its commands for a rediscovery at each +slave, sdown and odown, whatever their name. So a new
// master gets +slave only under its group's first name, and another sentinel is mentioned only under the first of all.
func events(old, next *view) (list []redisproto.Message) {
	add := func(channel, payload string) {
		list = append(list, redisproto.Message{Channel: channel, Payload: payload})
	}
	announced := map[string]bool{} // by group
	for i, m := range next.masters {
		was := old.master(m.name)
		if was == nil {
			continue
		}
		subject := "master " + m.name + " " + m.hostPort()
		suffix := " @ " + m.name + " " + m.hostPort()
		if was.addr != m.addr {
			add("+switch-master", m.name+" "+was.hostPort()+" "+m.hostPort())
			if !announced[m.group] { // node-redis misses +switch-master
				add("+slave", "slave "+was.addr+" "+was.hostPort()+suffix)
			}
			announced[m.group] = true
		}
		if m.down != was.down {
			add(sdown(m.down), subject)
		}
		switch is := m.objectivelyDown(); {
		case is == was.objectivelyDown():
		case is:
			add("+odown", fmt.Sprintf("%s #quorum %d/%d", subject, m.downVotes, m.quorum))
		default:
			add("-odown", subject)
		}
		for _, r := range changed(old.replicas, next.replicasOf(&m)) {
			add(sdown(r.down), "slave "+r.addr+" "+r.hostPort()+suffix)
		}
		if i == 0 {
			for _, s := range changed(old.sentinels, next.sentinels) {
				add(sdown(s.down), "sentinel "+info.RedisID(s.node)+" "+s.hostPort()+suffix)
			}
		}
	}
	return list
}

func sdown(down bool) string {
	if down {
		return "+sdown"
	}
	return "-sdown"
}

// changed returns the instances that have gone down or come back.
func changed(old, next []instance) (list []instance) {
	for _, i := range next {
		if slices.ContainsFunc(old, func(was instance) bool { return was.node == i.node && was.down != i.down }) {
			list = append(list, i)
		}
	}
	return list
}
