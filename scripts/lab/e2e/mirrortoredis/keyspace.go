package mirrortoredis

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"phonond/redisproto/externalredis"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// place identifies a key by database and name.
type place struct {
	db  int
	key string
}

func (p place) String() string { return fmt.Sprintf("db %d %q", p.db, p.key) }

// value is the value of a key, read with plain commands.
type value struct {
	kind     string
	elements []string  // the value's contents, sorted by name for sets and hashes
	expires  time.Time // expiry time; zero if the key has no TTL
}

// keyspace has all keys of a server.
type keyspace map[place]value

// readers has the commands that return a whole value, by its type.
var readers = map[string]func(key string) []string{
	"string": func(key string) []string { return []string{"GET", key} },
	"list":   func(key string) []string { return []string{"LRANGE", key, "0", "-1"} },
	"set":    func(key string) []string { return []string{"SMEMBERS", key} },
	"hash":   func(key string) []string { return []string{"HGETALL", key} },
	"zset":   func(key string) []string { return []string{"ZRANGE", key, "0", "-1", "WITHSCORES"} },
}

// databases is the number of databases of a redis-server, and of a phonond node.
const databases = 16

// readAll reads all keys of a server.
func readAll(addr, password string) (keyspace, error) {
	c, err := proctest.DialAs(addr, password)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	all := keyspace{}
	for db := range databases {
		if _, err := c.Must("SELECT", strconv.Itoa(db)); err != nil {
			return nil, err
		}
		for cursor := "0"; ; {
			v, err := c.Must("SCAN", cursor, "COUNT", "500")
			if err != nil {
				return nil, err
			}
			if err := all.read(c, db, v.Elems[1].Elems); err != nil {
				return nil, err
			}
			cursor = v.Elems[0].Str
			if cursor == "0" {
				break
			}
		}
	}
	return all, nil
}

// read reads keys of the selected database.
func (all keyspace) read(c *proctest.Conn, db int, keys []resp.Value) error {
	var ask [][]string
	for _, k := range keys {
		ask = append(ask, []string{"TYPE", k.Str}, []string{"PTTL", k.Str})
	}
	told, err := c.Pipe(ask)
	if err != nil {
		return err
	}
	now := time.Now()
	var found []place
	var values []value
	ask = nil
	for i, k := range keys {
		kind, ttl := told[2*i].Str, told[2*i+1].Int
		if kind == "none" || ttl == -2 {
			continue // the key has expired meanwhile
		}
		v, at := value{kind: kind}, place{db: db, key: k.Str}
		if ttl >= 0 {
			v.expires = now.Add(time.Duration(ttl) * time.Millisecond)
		}
		if reader := readers[kind]; reader != nil {
			found, values, ask = append(found, at), append(values, v), append(ask, reader(k.Str))
		} else {
			all[at] = v
		}
	}
	if told, err = c.Pipe(ask); err != nil {
		return err
	}
	for i, r := range told {
		if r.IsError() {
			return fmt.Errorf("%v: %s", found[i], r.Str)
		}
		if r.Kind == resp.Nil || r.Kind == resp.Array && len(r.Elems) == 0 {
			continue // the key has expired meanwhile
		}
		values[i].elements = elementsOf(values[i].kind, r)
		all[found[i]] = values[i]
	}
	return nil
}

// elementsOf returns the elements of a value in an order that is the same on all servers.
func elementsOf(kind string, r resp.Value) []string {
	if kind == "string" {
		return []string{r.Str}
	}
	var list []string
	for _, e := range r.Elems {
		list = append(list, e.Str)
	}
	switch kind {
	case "set":
		slices.Sort(list)
	case "zset":
		externalredis.TidyScores(list)
	case "hash":
		var pairs [][2]string
		for p := range slices.Chunk(list, 2) {
			pairs = append(pairs, [2]string{p[0], p[1]})
		}
		slices.SortFunc(pairs, func(a, b [2]string) int { return slices.Compare(a[:], b[:]) })
		list = list[:0]
		for _, p := range pairs {
			list = append(list, p[0], p[1])
		}
	}
	return list
}

// ttlSlack is the allowed difference between a key's expiry times in the cluster and in the mirror.
const ttlSlack = time.Second

// difference describes how the mirror's copy differs from v, or returns "". The flag says whether the copy
// exists; it may be missing if v is about to expire.
func (v value) difference(copy value, there bool) string {
	switch {
	case !there && !v.expires.IsZero() && time.Until(v.expires) < ttlSlack:
		return ""
	case !there:
		return "is missing"
	case v.kind != copy.kind:
		return fmt.Sprintf("is a %s, want a %s", copy.kind, v.kind)
	case !slices.Equal(v.elements, copy.elements):
		return firstDifference(v.elements, copy.elements)
	case v.expires.IsZero() != copy.expires.IsZero():
		return fmt.Sprintf("expires %s, want %s", when(copy.expires), when(v.expires))
	case v.expires.Sub(copy.expires).Abs() > ttlSlack:
		return fmt.Sprintf("expires %v too late", copy.expires.Sub(v.expires))
	}
	return ""
}

func when(t time.Time) string {
	if t.IsZero() {
		return "never"
	}
	return "at " + t.Format(time.TimeOnly)
}

// firstDifference describes the first element in which two values differ.
func firstDifference(want, got []string) string {
	i := 0
	for i < len(want) && i < len(got) && want[i] == got[i] {
		i++
	}
	at := func(list []string) string {
		if i >= len(list) {
			return "nothing"
		}
		return fmt.Sprintf("%.60q (%d bytes)", list[i], len(list[i]))
	}
	return fmt.Sprintf("has %d elements, want %d; element %d is %s, want %s", len(got), len(want), i, at(got), at(want))
}
