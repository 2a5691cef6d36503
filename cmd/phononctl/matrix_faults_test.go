package main

import (
	"maps"
	"slices"
	"strings"
	"time"
)

type faultKind int

const (
	noFault faultKind = iota
	nodeDies
	diskLow
	memoryFull
	partition
)

// fault is a failure to inject, and a column of the test matrix.
type fault struct {
	name    string
	kind    faultKind
	victims func(*matrixHarness) []string
}

var faults = []fault{
	{"first-node-dies", nodeDies, func(s *matrixHarness) []string { return []string{s.op.first} }},
	{"target-dies", nodeDies, func(s *matrixHarness) []string { return []string{s.op.target} }},
	{"target-disk-low", diskLow, func(s *matrixHarness) []string { return []string{s.op.target} }},
	{"all-disks-low", diskLow, func(s *matrixHarness) []string { return s.c.Names() }},
	{"target-memory-full", memoryFull, func(s *matrixHarness) []string { return []string{s.op.target} }},
	{"all-memory-full", memoryFull, func(s *matrixHarness) []string { return s.c.Names() }},
	{"first-region-partitioned", partition, func(s *matrixHarness) []string { return s.nodesIn(regionOf(s.op.first)) }},
	{"other-region-partitioned", partition, func(s *matrixHarness) []string { return s.nodesIn(s.op.otherRegion) }},
}

// Simulated disk and memory sizes.
const (
	diskSize   = 100 << 30
	diskLowMax = 200 << 20 // free bytes on a low disk
	maxMemory  = 1 << 30
	memoryIdle = 1 << 20
)

func regionOf(node string) string {
	region, _, _ := strings.Cut(node, "-")
	return region
}

func (s *matrixHarness) nodesIn(region string) []string {
	return slices.DeleteFunc(s.c.Names(), func(node string) bool { return regionOf(node) != region })
}

// space reports a node's simulated disk space.
func (s *matrixHarness) space(node string) (free, total uint64, err error) {
	if s.faultOn(node) == diskLow {
		return diskLowMax, diskSize, nil
	}
	return diskSize / 2, diskSize, nil
}

// faultOn returns the fault that is active on a node.
func (s *matrixHarness) faultOn(node string) faultKind {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.faulty[node]
}

// anyFault reports whether any of these faults is active on any node.
func (s *matrixHarness) anyFault(kinds ...faultKind) bool {
	return slices.ContainsFunc(s.c.Names(), func(node string) bool { return slices.Contains(kinds, s.faultOn(node)) })
}

// inject starts a fault on some nodes. A partition separates their region from the other regions and from the operator.
func (s *matrixHarness) inject(kind faultKind, nodes ...string) {
	for _, node := range nodes {
		s.mu.Lock()
		if s.faulty[node] != nodeDies {
			s.faulty[node] = kind
		}
		s.mu.Unlock()
		switch kind {
		case nodeDies:
			s.crash(node)
		case memoryFull:
			s.c.SetMemory(node, 2*maxMemory)
		case partition:
			s.c.Net.Isolate(regionOf(node))
		}
	}
}

// repair clears all faults. It restarts dead nodes that are still members.
func (s *matrixHarness) repair() {
	members := s.members()
	s.mu.Lock()
	faulty := maps.Clone(s.faulty)
	clear(s.faulty)
	s.mu.Unlock()
	s.note("the fault is repaired")
	s.c.Net.HealAll()
	for node, kind := range faulty {
		s.c.SetMemory(node, memoryIdle)
		if kind == nodeDies && slices.Contains(members, node) {
			s.c.Start(node)
		}
	}
	time.Sleep(2 * time.Second) // nodes measure their disks and memory at intervals, and leaders poll them
	for _, node := range members {
		s.c.Wait(node+" has started", func() bool { return s.c.Node(node) == nil || s.answers(node) })
	}
}

func (s *matrixHarness) answers(node string) bool {
	conn := s.c.Client(node)
	defer conn.Close()
	v, err := conn.Try("PHONON.MEMBERS")
	return err == nil && !v.IsError()
}

// exclusively serializes f with other node starts and stops. It uses a channel, because virtual time does not
// advance while a goroutine waits for a mutex.
func (s *matrixHarness) exclusively(f func()) {
	s.lifecycle <- struct{}{}
	defer func() { <-s.lifecycle }()
	f()
}

// crash kills a node if it runs.
func (s *matrixHarness) crash(node string) {
	s.exclusively(func() {
		if s.c.Node(node) != nil {
			s.c.Crash(node)
		}
	})
}

// restart stops and starts a node, as an upgrade does.
func (s *matrixHarness) restart(node string) {
	s.exclusively(func() {
		if s.c.Node(node) != nil {
			s.c.Stop(node)
			s.c.Start(node)
		}
	})
}
