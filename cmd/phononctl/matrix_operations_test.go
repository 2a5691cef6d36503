package main

import (
	"context"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"phonond/client/admin"
	"phonond/cluster/config"
	"phonond/cluster/test/clustertest"
	"phonond/redisproto/feature"
)

// operation is a long-running administrative operation, and a row of the test matrix.
type operation struct {
	name    string
	regions []clustertest.Region
	goal    clustertest.Goal
	level   int // if not 0, the cluster is held at this feature level

	// The targets of faults.
	first       string // the node that phononctl talks to
	target      string // a node that receives data in the operation
	otherRegion string // a region other than that of the node that phononctl talks to

	leaving    []string // the nodes that the operation takes out of the cluster
	background bool     // the cluster continues the operation without phononctl
	losesNodes bool     // nodes are lost before the operation, so the operator may recover groups

	// waitsFor lists the faults that may block the operation even though all groups have a quorum. waitsWith is
	// the warning that status must then show.
	waitsFor  []faultKind
	waitsWith string

	prepare func(*matrixHarness) // sets up the cluster, and records the keys expected before and after the operation
	run     func(context.Context, *matrixHarness)
	// determines how the operation ended; called while all groups have a quorum
	outcome func(*matrixHarness, admin.Status) outcome
}

func topology(east, west, north int) []clustertest.Region {
	return []clustertest.Region{{Name: "east", Nodes: east}, {Name: "west", Nodes: west}, {Name: "north", Nodes: north}}
}

// operations lists the matrix rows. With survival goal region, no injected fault costs a group its quorum.
var operations = []operation{
	{
		name:        "restore",
		regions:     topology(2, 2, 1),
		goal:        config.GoalRegion,
		first:       "east-1",
		target:      "west-1",
		otherRegion: "west",
		prepare: func(s *matrixHarness) {
			s.backUp()
			s.do("FLUSHALL")
			s.before = s.keys()
		},
		run:     func(ctx context.Context, s *matrixHarness) { s.try(ctx, "restore", s.backupFile()) },
		outcome: byKeys("restore"),
	},
	{
		name:        "restore-in-place",
		regions:     topology(2, 2, 1),
		goal:        config.GoalRegion,
		first:       "east-1",
		target:      "west-1",
		otherRegion: "west",
		prepare:     prepareReplace,
		run: func(ctx context.Context, s *matrixHarness) {
			s.try(ctx, "restore", "--replace", "--prefix", "app:", "--save", filepath.Join(s.dir, "saved"), s.backupFile())
		},
		outcome: byKeys("restore"),
	},
	{
		name:        "move",
		regions:     topology(2, 2, 1),
		goal:        config.GoalRegion,
		first:       "east-1",
		target:      "west-1",
		otherRegion: "west",
		background:  true,
		prepare:     prepareKeys,
		run:         command("place app:e west"),
		outcome: func(_ *matrixHarness, status admin.Status) outcome {
			switch {
			case warns(status, "key migration|keys .*are being moved"):
				return inProgress
			case strings.Contains(status.PlacementRules, "app:e=west"):
				return forward
			}
			return back
		},
	},
	{
		name:        "import",
		regions:     topology(2, 2, 1),
		goal:        config.GoalRegion,
		first:       "east-1",
		target:      "west-1",
		otherRegion: "west",
		waitsFor:    []faultKind{diskLow, memoryFull},
		waitsWith:   `when there is enough capacity, "phononctl import`,
		prepare:     prepareImport,
		run: func(ctx context.Context, s *matrixHarness) {
			s.try(ctx, "import", "--from", s.sourceURL(), "--replace", "--allow-partial", "--parallel", "1",
				"--state", filepath.Join(s.dir, "import.json"))
		},
		outcome: func(s *matrixHarness, status admin.Status) outcome {
			o := byKeys("phononctl import")(s, status)
			if o == inProgress && !warns(status, "phononctl import") && s.ran("import --cancel") {
				return abandoned
			}
			return o
		},
	},
	{
		name:        "leave-node",
		regions:     topology(3, 2, 1),
		goal:        config.GoalRegion,
		first:       "east-1",
		target:      "east-3",
		otherRegion: "west",
		leaving:     []string{"east-1"},
		background:  true,
		prepare:     prepareKeys,
		run:         command("node leave east-1"),
		outcome:     byMembers,
	},
	{
		name:        "leave-region",
		regions:     topology(2, 2, 1),
		goal:        config.GoalNode,
		first:       "west-1",
		target:      "north-1",
		otherRegion: "north",
		leaving:     []string{"west-1", "west-2"},
		background:  true,
		prepare:     prepareKeys,
		run:         command("region remove west --force"),
		outcome:     byMembers,
	},
	{
		name:        "recover",
		regions:     topology(2, 2, 2),
		goal:        config.GoalNode,
		first:       "west-1",
		target:      "north-2",
		otherRegion: "north",
		losesNodes:  true,
		prepare:     prepareLoss,
		run:         command("recover"),
		outcome:     func(*matrixHarness, admin.Status) outcome { return forward },
	},
	{
		name:        "upgrade",
		regions:     topology(2, 2, 2),
		goal:        config.GoalRegion,
		level:       feature.Lowest,
		first:       "east-1",
		target:      "west-1",
		otherRegion: "west",
		waitsFor:    []faultKind{partition},
		waitsWith:   "run an older release or are unreachable",
		prepare:     prepareKeys,
		run: func(ctx context.Context, s *matrixHarness) {
			for _, node := range []string{"east-1", "west-1"} {
				if !s.try(ctx, "node", "may-restart", node, "--wait", "--timeout", "15s") {
					return
				}
				s.restart(node)
			}
			s.try(ctx, "upgrade", "finish")
		},
		outcome: func(_ *matrixHarness, status admin.Status) outcome {
			if status.BackTo != "" {
				return inProgress
			}
			return forward
		},
	},
}

// matrixRows returns the operations, plus three of them repeated in a two-region cluster, where a partition
// costs some groups their quorum.
func matrixRows() []operation {
	rows := slices.Clone(operations)
	for _, name := range []string{"restore", "restore-in-place", "move"} {
		op := operationNamed(name)
		op.name, op.regions, op.goal = name+"-2x2", op.regions[:2], config.GoalNode
		rows = append(rows, op)
	}
	return rows
}

func operationNamed(name string) operation {
	return operations[slices.IndexFunc(operations, func(op operation) bool { return op.name == name })]
}

func command(line string) func(context.Context, *matrixHarness) {
	return func(ctx context.Context, s *matrixHarness) { s.try(ctx, strings.Fields(line)...) }
}

// ran reports whether the operator has run a command.
func (s *matrixHarness) ran(line string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.transcript, func(l string) bool { return strings.Contains(l, "$ phononctl "+line) })
}

// prepareKeys prepares an operation that changes no key.
func prepareKeys(s *matrixHarness) {
	s.fillAll()
	s.before = s.keys()
	s.after = s.before
}

func (s *matrixHarness) backupFile() string { return filepath.Join(s.dir, "backup") }

// backUp makes the backup that is to be restored.
func (s *matrixHarness) backUp() {
	s.fillAll()
	s.after = s.keys()
	s.must("backup", s.backupFile())
}

// prepareReplace changes, adds and deletes keys after the backup. One new key is outside the prefix and must
// survive the restore.
func prepareReplace(s *matrixHarness) {
	s.backUp()
	fill(s.c, s.reachable(), "b", 4, 9)
	s.do("DEL", "app:e2", "app:w2")
	s.do("SET", "other:new", "v")
	s.before = s.keys()
	s.after["0 other:new"] = s.before["0 other:new"]
}

// sourceNode is the server from which keys are imported.
const sourceNode = "source-1"

func (s *matrixHarness) sourceURL() string {
	return "redis://:" + clustertest.Password + "@" + s.source.Addr(sourceNode)
}

func prepareImport(s *matrixHarness) {
	prepareKeys(s)
	s.source = clustertest.New(s.t, clustertest.Region{Name: "source", Nodes: 1})
	s.source.StartAll()
	fill(s.source, sourceNode, "b", 4, 9)
	imported, err := readKeys(s.source, sourceNode)
	mustSucceed(s.t, err)
	s.after = maps.Clone(s.before)
	maps.Copy(s.after, imported)
	s.t.Setenv(redisPassword, clustertest.Password) // the command suggested by status omits the password
}

// prepareLoss kills the first region and one more node, so that the groups system and east lose their quorum.
func prepareLoss(s *matrixHarness) {
	prepareKeys(s)
	s.c.CheckDigests() // all replicas have all keys, so the recovery may lose none
	s.inject(nodeDies, "east-1", "east-2", "north-1")
	s.c.Wait("the quorum is lost", func() bool { return s.c.Leader("system") == "" && s.c.Leader("east") == "" })
}

// byKeys derives an operation's outcome from the keys. It is in progress while a status warning matches
// pending.
func byKeys(pending string) func(*matrixHarness, admin.Status) outcome {
	return func(s *matrixHarness, status admin.Status) outcome {
		if warns(status, pending) {
			return inProgress
		}
		switch keys := s.keys(); {
		case maps.Equal(keys, s.after):
			return forward
		case maps.Equal(keys, s.before):
			return back
		default:
			s.note("keys that are not as before: %q; not as after: %q", keys.differing(s.before, s.before),
				keys.differing(s.after, s.after))
			return inProgress
		}
	}
}

// byMembers derives the outcome of a node removal from the member list.
func byMembers(s *matrixHarness, status admin.Status) outcome {
	switch {
	case warns(status, "is leaving"):
		return inProgress
	case slices.ContainsFunc(s.members(), func(id string) bool { return slices.Contains(s.op.leaving, id) }):
		return back
	}
	return forward
}
