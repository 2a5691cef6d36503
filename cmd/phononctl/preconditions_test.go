package main

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/cluster/test/clustertest"
)

// expect runs phononctl, and checks its exit code and a part of its output.
func (s *matrixHarness) expect(code int, text string, args ...string) {
	s.t.Helper()
	got, stdout, stderr := s.phononctl(s.t.Context(), args...)
	if got != code || !strings.Contains(stdout+stderr, text) {
		s.t.Fatalf("phononctl %s: exit code %d, want %d and %q\n%s%s",
			strings.Join(args, " "), got, code, text, stdout, stderr)
	}
}

func TestImportChecksCapacity(t *testing.T) {
	withMatrixHarness(t, operationNamed("import"), func(s *matrixHarness) {
		prepareImport(s)
		args := []string{
			"import", "--from", s.sourceURL(), "--replace", "--allow-partial", "--state", filepath.Join(s.dir, "state"),
		}
		refused := func(why string) {
			s.t.Helper()
			s.expect(exitOK, "The import would be rejected: not enough capacity: "+why, append(args, "--dry-run")...)
			s.expect(exitFailed, "nothing was copied: not enough capacity: "+why, args...)
			if !maps.Equal(s.keys(), s.before) || warns(s.status(), "import") {
				s.t.Fatalf("the refused import has changed keys, or was recorded: %q", s.status().Warnings)
			}
		}
		s.inject(diskLow, "west-2")
		time.Sleep(time.Second)
		refused("west-2 needs")
		s.repair()
		s.c.SetMemory("north-1", maxMemory-200<<10) // leaves 200 KiB free, but the imported keys need 300 KiB
		refused("north-1 needs")
		s.expect(exitOK, "copied", append(args, "--exclude", "app:w*")...)
		s.c.SetMemory("north-1", maxMemory-1)
		s.expect(exitOK, "copied", append(args, "--force")...)
		s.expect(exitOK, "copied", args...) // all keys already exist, so no capacity is needed
		s.checkKeys(forward)
	})
}

// An import that stops at an existing key would stop there again, so status must not advise the same command.
func TestStatusSuggestsSkipFlagAfterImportHitsExistingKey(t *testing.T) {
	withMatrixHarness(t, operationNamed("import"), func(s *matrixHarness) {
		prepareImport(s)
		s.expect(exitFailed, "the target has the key", "import", "--from", s.sourceURL(), "--match", "app:*", "--state",
			filepath.Join(s.dir, "my state"))
		status := s.status()
		if warns(status, clustertest.Password) {
			s.t.Errorf("status shows the password of the source: %q", status.Warnings)
		}
		suggestions := s.advice(status)
		if len(suggestions) != 2 || !slices.Contains(suggestions[0], "--skip") {
			s.t.Fatalf("status advises %q", suggestions)
		}
		s.must(suggestions[0]...)
		maps.Copy(s.after, s.before)
		s.checkKeys(forward)
		if status := s.status(); warns(status, "import") {
			s.t.Errorf("status still warns about the completed import: %q", status.Warnings)
		}
	})
}

func TestNodeLeaveChecksCapacityOfReceivingNodes(t *testing.T) {
	withMatrixHarness(t, operationNamed("leave-node"), func(s *matrixHarness) {
		prepareKeys(s)
		for _, tt := range []struct {
			kind faultKind
			why  string
		}{{diskLow, "of disk space"}, {memoryFull, "of memory"}, {nodeDies, "are unreachable: east-2"}} {
			s.inject(tt.kind, "east-2")
			time.Sleep(3 * time.Second)
			s.expect(exitOK, tt.why, "node", "leave", "east-1", "--dry-run")
			s.expect(exitFailed, tt.why, "node", "leave", "east-1")
			if status := s.status(); warns(status, "is leaving") {
				s.t.Fatalf("status shows the node leaving although the leave was rejected: %q", status.Warnings)
			}
			s.repair()
		}
		s.inject(memoryFull, "east-2")
		s.expect(exitOK, "Node east-1 is leaving", "node", "leave", "east-1", "--force")
	})
}

func TestRecoverWarnsOfInsufficientCapacity(t *testing.T) {
	withMatrixHarness(t, operationNamed("recover"), func(s *matrixHarness) {
		prepareLoss(s)
		s.must("recover", "system")
		s.inject(diskLow, s.c.Names()...)
		time.Sleep(time.Second)
		s.expect(exitOK, "Some nodes cannot hold a replica of the group (not enough capacity: west-2 needs", "recover",
			"east", "--dry-run")
	})
}

// A recovery discards the writes of a partitioned side that kept running, as phononctl recover warns.
func TestRecoverDuringPartitionDiscardsWritesOfOtherSide(t *testing.T) {
	op := operationNamed("recover")
	op.regions = op.regions[:2]
	withMatrixHarness(t, op, func(s *matrixHarness) {
		old, recovered := s.c.Client("east-1"), s.c.Client("west-1")
		defer old.Close()
		defer recovered.Close()
		write := func(key string) {
			if v := old.Do("SET", key, "v"); v.Str != "OK" {
				s.t.Fatalf("SET %s: %+v", key, v)
			}
		}
		write("before-partition")
		s.c.CheckDigests()
		s.c.Net.Cut("east", "west")
		time.Sleep(5 * time.Second)
		write("before-recovery")
		for _, text := range []string{
			"stop them first", "both sides can grant the same lock",
			"all their writes since the partition began are lost",
		} {
			s.expect(exitOK, text, "recover", "system", "--dry-run")
		}
		s.must("recover", "system")
		s.must("recover", "east")
		write("after-recovery")

		acquire := func(c *clustertest.Client, owner string) int64 {
			v := c.Do("LOCK.ACQUIRE", "job", owner, "3600000")
			if len(v.Elems) == 0 || c.Do("LOCK.CHECK", "job", fmt.Sprint(v.Elems[0].Int)).Int != 1 {
				s.t.Fatalf("the %s side does not grant the lock: %+v", owner, v)
			}
			return v.Elems[0].Int
		}
		newToken, oldToken := acquire(recovered, "recovered"), acquire(old, "old")
		if newToken <= oldToken {
			s.t.Errorf("the recovered side has token %d, the old side %d", newToken, oldToken)
		}

		s.c.Net.HealAll()
		s.c.Wait("the old side has the recovered state", func() bool {
			return old.Do("LOCK.CHECK", "job", fmt.Sprint(newToken)).Int == 1
		})
		if v := old.Do("LOCK.CHECK", "job", fmt.Sprint(oldToken)); v.Int != 0 {
			s.t.Errorf("the old side's token is still valid: %+v", v)
		}
		for key, want := range map[string]int64{"before-partition": 1, "before-recovery": 0, "after-recovery": 0} {
			if v := old.Do("EXISTS", key); v.IsError() || v.Int != want {
				s.t.Errorf("EXISTS %s: %+v, want %d", key, v, want)
			}
		}
	})
}
