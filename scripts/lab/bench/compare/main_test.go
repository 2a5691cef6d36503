//go:build linux

package main

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestReleaseCheckRunsEveryWorkload(t *testing.T) {
	runs := map[string]bool{"set": true, "script": true} // as parts of snapshots and ceiling
	command := regexp.MustCompile(`(?m)^(?:make bench|export .*) BENCHFLAGS="(.*)"`)
	for _, path := range []string{"docs/reference/performance.md", "docs/develop/benchmarks.md", "scripts/release-check.sh"} {
		text, err := os.ReadFile("../../../../" + path)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range command.FindAllStringSubmatch(string(text), -1) {
			o, err := parse(strings.Fields(match[1]))
			if err != nil {
				t.Errorf("%s: %s: %v", path, match[0], err)
			}
			for _, name := range o.workloads {
				runs[strings.TrimPrefix(name, tlsPrefix)] = true
			}
		}
	}
	for _, name := range workloadNames() {
		if !runs[name] {
			t.Errorf("nothing runs the workload %s; give it a table in the manual, or add it to scripts/release-check.sh", name)
		}
	}
}

func TestUnknownWorkloadIsRefusedWithTheChoices(t *testing.T) {
	for _, name := range []string{"targets", "tls-kill", ""} {
		if _, err := parse([]string{"-work", "pair," + name}); err == nil || !strings.Contains(err.Error(), "choose among cycle, get") {
			t.Errorf("%q: got %v, want a list of the workloads", name, err)
		}
	}
}
