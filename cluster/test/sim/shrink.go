package sim

import (
	"regexp"
	"slices"
	"strings"
)

// violationKind matches what a violation says before its details.
var violationKind = regexp.MustCompile(`[a-zA-Z]+ [a-zA-Z]+( [a-zA-Z]+)?`)

// shrink removes ever smaller sets of faults and clients from a failed run, as long as it fails in the same way. It
// calls run at most budget times, and returns the smallest failure with the parts that were passed for it.
func shrink(failure Result, budget int, run func(parts string) Result) (_ Result, parts string) {
	kind := func(r Result) string {
		return violationKind.FindString(regexp.MustCompile(`(after|group|node|replica) \S+`).ReplaceAllString(r.Violation, ""))
	}
	for size := len(failure.Parts) / 2; size > 0; size /= 2 {
		for end := len(failure.Parts); end >= size && size < len(failure.Parts) && budget > 0; end = min(end-size, len(failure.Parts)) {
			fewer := strings.Join(slices.Concat(failure.Parts[:end-size], failure.Parts[end:]), ",")
			budget--
			if res := run(fewer); res.Violation != "" && kind(res) == kind(failure) {
				failure, parts = res, fewer
			}
		}
	}
	return failure, parts
}
