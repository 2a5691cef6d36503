package commands

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"phonond/redisproto/resp"
)

// testCase is a case of compatibility-test-suite-for-redis (cts), a table of commands with Redis's replies.
type testCase struct {
	Name       string   `json:"name"`
	Command    []string `json:"command"`
	Result     []any    `json:"result"`
	Since      string   `json:"since"`
	Tags       string   `json:"tags"`
	SortResult bool     `json:"sort_result"`
	Binary     bool     `json:"command_binary"`
	Skipped    bool     `json:"skipped"`
}

// applies reports whether a case applies to Redis 7.0.0. If groups is set, it selects the cases for Redis
// Cluster, whose keys share a slot; otherwise those for a standalone server.
func (c testCase) applies(groups bool) bool {
	var major, minor, patch int
	fmt.Sscanf(c.Since, "%d.%d.%d", &major, &minor, &patch)
	other := "cluster"
	if groups {
		other = "standalone"
	}
	return !c.Skipped && c.Tags != other && (major < 7 || major == 7 && minor == 0 && patch == 0)
}

// runCases runs the cases with all servers.
func runCases(ctx context.Context, l *harness, o options, r *report) error {
	if o.cts == "" {
		fmt.Println("cts: skipped: no file of test cases given with -cts")
		return nil
	}
	text, err := os.ReadFile(o.cts)
	if errors.Is(err, fs.ErrNotExist) && o.only == "" {
		fmt.Println("cts: skipped: missing file", o.cts)
		return nil
	}
	if err != nil {
		return err
	}
	var cases []testCase
	if err := json.Unmarshal(text, &cases); err != nil {
		return fmt.Errorf("%s: %w", o.cts, err)
	}
	for _, srv := range append([]*server{l.redis}, l.others...) {
		passed, failed := 0, 0
		for _, c := range cases {
			if !c.applies(srv.groups) {
				continue
			}
			if err := ctx.Err(); err != nil {
				return err
			}
			if err := c.runSteps(srv); err != nil {
				failed++
				r.fail(fmt.Sprintf("cts, %s: %s: %v", srv.name, c.Name, err))
				continue
			}
			passed++
		}
		fmt.Printf("cts: %s: %d of %d cases pass\n", srv.name, passed, passed+failed)
	}
	return nil
}

// runSteps flushes a server, and runs the case on it.
func (c testCase) runSteps(srv *server) error {
	if _, err := srv.ctl.must("FLUSHALL"); err != nil {
		return err
	}
	conn, err := dial(srv.addr, 2)
	if err != nil {
		return err
	}
	defer conn.Close()
	for i, command := range c.Command {
		args, err := splitCommand(command, c.Binary)
		if err != nil {
			return err
		}
		v, err := conn.do(args...)
		if err != nil {
			return fmt.Errorf("%q: %w", args, err)
		}
		want, got := c.Result[i], plain(v)
		if c.SortResult {
			want, got = inOrder(want), inOrder(got)
		}
		a, _ := json.Marshal(want)
		b, _ := json.Marshal(got)
		if string(a) != string(b) {
			return fmt.Errorf("%q = %s, want %s", args, b, a)
		}
	}
	return nil
}

var ctsWord = regexp.MustCompile(`"[^"]*"|[^ ]+`)

// splitCommand splits a command at spaces outside of double quotes. A command with binary data is
// written with the escapes of Go.
func splitCommand(s string, binary bool) (args []string, err error) {
	for _, word := range ctsWord.FindAllString(s, -1) {
		word = strings.Trim(word, `"`)
		if binary {
			if word, err = strconv.Unquote(`"` + strings.ReplaceAll(word, `"`, `\"`) + `"`); err != nil {
				return nil, fmt.Errorf("%q: %w", s, err)
			}
		}
		args = append(args, word)
	}
	return args, nil
}

// plain converts a reply to the test cases' JSON form, which does not distinguish simple and bulk strings.
func plain(v resp.Value) any {
	switch v.Kind {
	case resp.Integer:
		return v.Int
	case resp.Nil, resp.NilArray:
		return nil
	case resp.Array:
		list := []any{}
		for _, e := range v.Elems {
			list = append(list, plain(e))
		}
		return list
	case resp.Error:
		return map[string]any{"error": v.Str}
	}
	return v.Str
}

// inOrder sorts lists, also nested ones.
func inOrder(v any) any {
	list, ok := v.([]any)
	if !ok {
		return v
	}
	out := make([]any, len(list))
	for i, e := range list {
		out[i] = inOrder(e)
	}
	slices.SortFunc(out, func(a, b any) int { return strings.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
	return out
}
