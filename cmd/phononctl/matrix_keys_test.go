package main

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"phonond/cluster/test/clustertest"
)

// keySet maps "DATABASE KEY" to the key's DUMP.
type keySet map[string]string

// otherKeys are unaffected by the operations, which act on the prefix "app:". The letter after the colon is the
// region: east or west.
var otherKeys = []string{"other:e", "other:w"}

// fill writes the keys app:eN and app:wN for N from first to last, in two databases. Some values are so long that
// backups and moves need several batches.
func fill(c *clustertest.Cluster, node, version string, first, last int) {
	conn := c.Client(node)
	defer conn.Close()
	var commands [][]string
	for n := first; n <= last; n++ {
		commands = append(commands, []string{"SELECT", strconv.Itoa(n % 2)})
		for _, key := range []string{fmt.Sprint("app:e", n), fmt.Sprint("app:w", n)} {
			commands = append(commands, []string{"DEL", key})
			switch n % 3 {
			case 0:
				commands = append(commands, []string{"SET", key, strings.Repeat(version, 150<<10)})
			case 1:
				commands = append(commands, []string{"HSET", key, "version", version})
			case 2:
				commands = append(commands, []string{"RPUSH", key, version, key})
			}
		}
	}
	conn.Pipeline(commands...)
}

// fillAll writes both the "app:" keys and otherKeys.
func (s *matrixHarness) fillAll() {
	fill(s.c, s.reachable(), "a", 1, 6)
	for _, key := range otherKeys {
		s.do("SET", key, key)
	}
}

// do runs a command as an application would. It returns the reply text and whether the command succeeded.
func (s *matrixHarness) do(args ...string) (string, bool) {
	conn := s.c.Client(s.reachable())
	defer conn.Close()
	v := conn.Do(args...)
	return v.Str, !v.IsError()
}

func readKeys(c *clustertest.Cluster, node string) (keySet, error) {
	conn := c.Client(node)
	defer conn.Close()
	keys := keySet{}
	for _, db := range []string{"0", "1"} {
		conn.Do("SELECT", db)
		names := conn.Do("KEYS", "*")
		if names.IsError() {
			return nil, fmt.Errorf("KEYS: %s", names.Str)
		}
		for _, name := range names.Elems {
			dump := conn.Do("DUMP", name.Str)
			if dump.IsError() {
				return nil, fmt.Errorf("DUMP %s: %s", name.Str, dump.Str)
			}
			keys[db+" "+name.Str] = dump.Str
		}
	}
	return keys, nil
}

func (s *matrixHarness) keys() keySet {
	s.t.Helper()
	keys, err := readKeys(s.c, s.reachable())
	if err != nil {
		s.t.Fatalf("the keys cannot be read: %v", err)
	}
	return keys
}

// differing returns the keys whose value or absence in k matches neither a nor b.
func (k keySet) differing(a, b keySet) (names []string) {
	all := maps.Clone(k)
	maps.Copy(all, a)
	maps.Copy(all, b)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if k[name] != a[name] && k[name] != b[name] {
			names = append(names, name)
		}
	}
	return names
}

// checkKeys checks that the cluster's keys match the outcome o.
func (s *matrixHarness) checkKeys(o outcome) {
	s.t.Helper()
	a, b := s.before, s.after
	switch o {
	case forward:
		a = s.after
	case back:
		b = s.before
	}
	if names := s.keys().differing(a, b); len(names) > 0 {
		s.t.Fatalf("outcome is %s, but these keys are missing, wrong or left over: %q", o, names)
	}
}

// checkWrites writes and deletes a key with each prefix. While disks are low or memory is full, only deletions have to
// work.
func (s *matrixHarness) checkWrites(prefixes ...string) {
	s.t.Helper()
	for _, prefix := range prefixes {
		reply, ok := s.do("SET", prefix+"-probe", "x")
		noCapacity := strings.HasPrefix(reply, "MISCONF") && s.anyFault(diskLow) ||
			strings.HasPrefix(reply, "OOM") && s.anyFault(memoryFull)
		if !ok && !noCapacity {
			s.t.Fatalf("SET %s-probe: %s", prefix, reply)
		}
		if reply, ok := s.do("DEL", prefix+"-probe"); !ok {
			s.t.Fatalf("DEL %s-probe: %s", prefix, reply)
		}
	}
}

// checkOthers checks that otherKeys are still readable and writable.
func (s *matrixHarness) checkOthers() {
	s.t.Helper()
	for _, key := range otherKeys {
		if _, exists := s.before["0 "+key]; !exists {
			continue
		}
		if reply, _ := s.do("GET", key); reply != key {
			s.t.Fatalf("GET %s: %q", key, reply)
		}
		s.checkWrites(key)
	}
}

// checkOpen checks that the cluster has the expected keys and accepts writes for all of them.
func (s *matrixHarness) checkOpen(o outcome) {
	s.t.Helper()
	s.checkKeys(o)
	s.checkWrites("app:e", "app:w", "other:e", "other:w")
}
