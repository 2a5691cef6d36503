package commands

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"phonond/redisproto/resp"
	"phonond/redisproto/splitargs"
	"phonond/scripts/harness/proctest"
)

// runRecorded replays the recordings of phonon clients against every server.
func runRecorded(ctx context.Context, l *harness, o options, r *report) error {
	if o.vectors == "" {
		fmt.Println("recorded: skipped: no directory of recordings given with -vectors")
		return nil
	}
	paths, err := filepath.Glob(filepath.Join(o.vectors, "phonon-*.jsonl"))
	if err != nil {
		return err
	}
	for _, srv := range append([]*server{l.redis}, l.others...) {
		total := 0
		for _, path := range paths {
			if err := ctx.Err(); err != nil {
				return err
			}
			if err := srv.clean(); err != nil {
				return err
			}
			n, err := proctest.Replay(srv.addr, path)
			total += n
			if err != nil {
				r.fail(fmt.Sprintf("recorded, %s: %v", srv.name, err))
			}
		}
		fmt.Printf("recorded: %s: %d replies of %d conversations\n", srv.name, total, len(paths))
	}
	return nil
}

// runTranscripts sends the commands of the state machine's transcripts to all servers, with keys
// of one group.
func runTranscripts(ctx context.Context, l *harness, o options, r *report) error {
	paths, err := filepath.Glob(filepath.Join(o.script, "*.txt"))
	if err != nil {
		return err
	}
	n := 0
	for _, path := range paths {
		if err := ctx.Err(); err != nil {
			return err
		}
		steps, err := l.transcript(path)
		if err != nil {
			return err
		}
		n += len(steps)
		for proto := 2; proto <= 3; proto++ {
			if err := l.runSession(session{kind: filepath.Base(path), proto: proto, steps: steps}, o, r); err != nil {
				return fmt.Errorf("%s: %w", path, err)
			}
		}
	}
	fmt.Printf("transcripts: %d commands of %d files, in RESP2 and RESP3\n", n, len(paths))
	return nil
}

// transcript returns the commands of one of fsm's test transcripts; fsm's tests document the format. It omits
// commands that Redis does not have, or answers with a different text.
func (l *harness) transcript(path string) (steps []step, err error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(string(text)) {
		mark, command, found := strings.Cut(strings.TrimSuffix(line, "\n"), "> ")
		if !found || strings.Trim(mark, "~3") != "" {
			continue
		}
		args, err := splitLine(command)
		if err != nil || len(args) == 0 {
			return nil, fmt.Errorf("%s: %q: %w", path, command, err)
		}
		s := step{}
		s.args, err = l.addHashTag(capTimeout(args))
		if err != nil {
			return nil, err
		}
		switch mark := strings.Trim(mark, "3"); {
		case rules[nameOf(args)] != nil:
		case mark == "~":
			s.rule = &rule{unordered: 1}
		case mark == "~~":
			s.rule = &rule{unordered: 2}
		}
		steps = append(steps, s)
	}
	return steps, nil
}

// addHashTag prefixes the keys in args with a hash tag.
func (l *harness) addHashTag(args []string) ([]string, error) {
	v, err := l.redis.ctl.do(append([]string{"COMMAND", "GETKEYS"}, args...)...)
	if err != nil || v.Kind != resp.Array {
		return args, err
	}
	if strings.HasPrefix(strings.ToLower(args[0]), "sort") {
		for i := range args { // SORT's BY and GET patterns name keys too
			if strings.Contains(args[i], "*") {
				args[i] = "{t}" + args[i]
			}
		}
	}
	at := 1
	for _, key := range v.Elems {
		for i := at; i < len(args); i++ {
			if args[i] == key.Str {
				args[i] = "{t}" + key.Str
				at = i + 1
				break
			}
		}
	}
	return args, nil
}

// splitLine splits a line as redis-cli does.
func splitLine(line string) (args []string, err error) {
	words, ok := splitargs.Split([]byte(line))
	if !ok {
		return nil, errors.New("unbalanced quotes")
	}
	for _, word := range words {
		args = append(args, string(word))
	}
	return args, nil
}
