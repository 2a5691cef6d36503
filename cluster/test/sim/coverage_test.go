package sim

import (
	"fmt"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"sync"
)

// coverage merges the coverage profiles of several seeds.
type coverage struct {
	mu      sync.Mutex
	reached map[block]bool
}

type block struct {
	file, column     string
	line, statements int
}

var (
	reached = coverage{reached: map[block]bool{}}
	// profileLine matches the blocks that count. Of fsm, those are its apply and coordination code.
	profileLine = regexp.MustCompile(`/((?:cluster/|fsm/(?:apply|coord|machine|wait))[^:]*):(\d+)\.(\d+),\S+ (\d+) (\d+)`)
)

func (c *coverage) add(profile string) {
	text, _ := os.ReadFile(profile) // a failed run writes none
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, m := range profileLine.FindAllStringSubmatch(string(text), -1) {
		b := block{file: m[1], column: m[3]}
		b.line, _ = strconv.Atoi(m[2])
		b.statements, _ = strconv.Atoi(m[4])
		c.reached[b] = c.reached[b] || m[5] != "0"
	}
}

// report lists the lines that no seed has reached, the largest gaps last, and then the totals.
func (c *coverage) report() (text string) {
	all, missed, lines := map[string]int{}, map[string]int{}, map[string][]int{}
	for b, reached := range c.reached {
		for _, name := range []string{b.file, path.Dir(b.file), "total"} {
			all[name] += b.statements
			if !reached {
				missed[name], lines[name] = missed[name]+b.statements, append(lines[name], b.line)
			}
		}
	}
	totals := ""
	for _, name := range slices.SortedFunc(maps.Keys(missed), func(a, b string) int { return missed[a] - missed[b] }) {
		slices.Sort(lines[name])
		if path.Ext(name) != "" {
			text += fmt.Sprintf("%s: %d of %d statements not reached, at lines %v\n", name, missed[name], all[name], lines[name])
		} else {
			totals += fmt.Sprintf("%s: %.1f%% of %d statements reached\n", name, 100-100*float64(missed[name])/float64(all[name]), all[name])
		}
	}
	return text + totals
}
