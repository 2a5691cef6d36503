package clients

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"

	"phonond/scripts/harness/proctest"
)

// inTerminal starts redis-cli in a pseudo-terminal and waits for its prompt.
func (r *report) inTerminal(ctx context.Context) (s *subprocess, err error) {
	host, port, _ := strings.Cut(r.node(), ":")
	// script(1) creates the terminal. Set its size, which redis-cli would otherwise query.
	cmd := exec.CommandContext(ctx, "script",
		"-qefc", fmt.Sprintf("stty cols 200 rows 50; exec redis-cli -h %s -p %s", host, port), "/dev/null")
	cmd.Env = append(os.Environ(), "TERM=xterm", "REDISCLI_HISTFILE=/dev/null")
	if s, err = startSubprocess(cmd); err != nil {
		return nil, err
	}
	if err := s.expect(ctx, r.prompt()+"> "); err != nil {
		s.end()
		return nil, err
	}
	return s, nil
}

// prompt is a pattern for the beginning of redis-cli's prompt.
func (r *report) prompt() string { return regexp.QuoteMeta(r.node()) }

// terminal runs an interactive redis-cli session, and checks line editing and the connection state in the
// prompt.
func (r *report) terminal(ctx context.Context) error {
	s, err := r.inTerminal(ctx)
	if err != nil {
		return err
	}
	defer s.end()
	for _, turn := range []struct{ types, expect string }{
		{"SET term:a helo\x7flo", `\nOK`}, // a letter is deleted with backspace
		{"GET term:a", `\n"hello"`},
		{"GET term:none", `\n\(nil\)`},
		{"MULTI", `\nOK(?s:.*)\(TX\)> `},
		{"INCR term:n", `\nQUEUED`},
		{"EXEC", `\n1\) \(integer\) 1`},
		{"HGETALL term:a", `\n\(error\) WRONGTYPE`},
		{"HELLO 3", `\n1# "server" => "redis"`},
		{"HELLO 2", ` ?1\) "server"`},
		{"SELECT 1", `\nOK(?s:.*)` + r.prompt() + `\[1\]> `},
		{"GET term:a", `\n\(nil\)`},
		{"HELP GET", `summary:`},
		{"WATCH term:a", `\nOK`},
		{"quit", ""},
	} {
		if err := s.typeLine(turn.types); err != nil {
			return err
		}
		if err := s.expect(ctx, turn.expect); err != nil {
			return fmt.Errorf("after %q: %w", turn.types, err)
		}
	}
	return s.awaitExit()
}

// subscriber subscribes in a terminal, until ctrl-C.
func (r *report) subscriber(ctx context.Context) error {
	s, err := r.inTerminal(ctx)
	if err != nil {
		return err
	}
	defer s.end()
	if err := s.typeLine("SUBSCRIBE term:news"); err != nil {
		return err
	}
	if err := s.expect(ctx, `1\) "subscribe"\r\n2\) "term:news"\r\n3\) \(integer\) 1`); err != nil {
		return err
	}
	if _, err := proctest.Call(r.other(), "PUBLISH", "term:news", "extra"); err != nil {
		return err
	}
	if err := s.expect(ctx, `1\) "message"\r\n2\) "term:news"\r\n3\) "extra"`); err != nil {
		return err
	}
	if _, err := s.stdin.Write([]byte{3}); err != nil { // ctrl-C
		return err
	}
	if err := s.expect(ctx, r.prompt()+"> "); err != nil {
		return err
	}
	if err := s.typeLine("quit"); err != nil {
		return err
	}
	return s.awaitExit()
}
