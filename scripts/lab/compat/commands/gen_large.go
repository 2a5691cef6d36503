package commands

import "strconv"

// largeSession generates commands on lists, sets, hashes, sorted sets and HyperLogLogs with too many or too
// long elements for Redis's compact encodings.
func largeSession(d *generator) (steps []step) {
	for len(steps) < length {
		if len(steps)%100 == 0 {
			steps = append(steps, d.largeValue(d.one("l", "e", "h", "z", "P"))...)
		}
		switch n := d.IntN(20); {
		case n == 0:
			steps = append(steps, step{op: opScan, args: d.expand(nil, iterations[d.IntN(len(iterations))])})
		case n == 1:
			steps = append(steps, d.largeValue(d.one("l", "e", "h", "z", "P"))...)
		default:
			if s := pick(d, single, multiple); !pops(s) {
				steps = append(steps, s)
			}
		}
	}
	return steps
}

// largeValue returns commands that store many elements under a key, few of which other commands use. The value stays
// small enough for a scan to finish in one call.
func (d *generator) largeValue(pool string) []step {
	key := d.key(pool)
	args := []string{map[string]string{"l": "RPUSH", "e": "SADD", "h": "HSET", "z": "ZADD", "P": "PFADD"}[pool], key}
	count, text := 100+d.IntN(500), d.one("", "", long)
	for i := range count {
		element := text + strconv.Itoa(i)
		switch pool {
		case "h":
			args = append(args, element, d.word("value"))
		case "z":
			args = append(args, d.one(strconv.Itoa(i%50), d.word("score")), element)
		default:
			args = append(args, element)
		}
	}
	return []step{{args: []string{"DEL", key}}, {args: args}}
}
