package proctest

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"phonond/redisproto/resp"
)

// Transcript sends commands one at a time, and returns a line "> command" and a line with the reply for each.
// To make it reproducible, client ports are removed and durations are rounded up to whole hours.
func (c *Conn) Transcript(commands []string) (string, error) {
	var b strings.Builder
	for _, command := range commands {
		replies, err := c.Inline(command)
		if err != nil {
			return b.String(), fmt.Errorf("%s: %w", command, err)
		}
		fmt.Fprintf(&b, "> %s\n%s\n", command, normalize(replies[0], strings.HasPrefix(command, "PTTL ")))
	}
	return b.String(), nil
}

// Commands returns the commands of a transcript.
func Commands(transcript string) (commands []string) {
	for line := range strings.Lines(transcript) {
		if command, ok := strings.CutPrefix(line, "> "); ok {
			commands = append(commands, strings.TrimSuffix(command, "\n"))
		}
	}
	return commands
}

// port matches the port of a client in a reply.
var port = regexp.MustCompile(`(127\.0\.0\.1):\d+`)

const hour = 60 * 60 * 1000 // one hour in ms

// normalize formats a reply without client ports. If the time flag is set, integers are taken as durations in
// ms, and rounded up to hours.
func normalize(v resp.Value, time bool) string {
	switch {
	case v.Kind == resp.Integer && time && v.Int > 0:
		return fmt.Sprintf("%dh", (v.Int+hour-1)/hour)
	case v.Kind == resp.Integer:
		return strconv.FormatInt(v.Int, 10)
	case v.Kind == resp.Nil || v.Kind == resp.NilArray:
		return "nil"
	case v.Kind == resp.Error:
		return "(error) " + v.Str
	case v.Kind == resp.Simple:
		return v.Str
	case v.Kind == resp.Bulk:
		return strconv.Quote(port.ReplaceAllString(v.Str, "$1"))
	}
	parts := make([]string, len(v.Elems))
	for i, e := range v.Elems {
		parts[i] = normalize(e, i > 0 && strings.HasSuffix(v.Elems[i-1].Str, "-ms"))
	}
	return "[" + strings.Join(parts, " ") + "]"
}

// GoldenCluster returns the options of the cluster that wrote the data directories in testdata: two nodes, one
// for each log store.
func GoldenCluster(program, dir string) Options {
	return Options{
		Program: program,
		Dir:     dir,
		Regions: []Region{{"east", 1}, {"west", 1}},
		Config:  "disk:\n  reserve: 0\nsnapshot:\n  entries: 64\n",
		Host: func(_, region string) (Host, error) {
			return Host{Flags: []string{"--log-store", map[string]string{"east": "bolt", "west": "wal"}[region]}}, nil
		},
	}
}
