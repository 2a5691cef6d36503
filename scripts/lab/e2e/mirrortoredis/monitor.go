package mirrortoredis

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"

	"phonond/scripts/harness/proctest"
)

// call is a command that a redis-server has executed, as reported by MONITOR. Commands of aborted transactions
// are not reported.
type call struct {
	at     time.Time
	db     int
	client string // the client's address; "lua" for the commands of a script
	args   []string
}

// errLine is returned for a line that is not in the format of MONITOR.
var errLine = errors.New("malformed MONITOR line")

// parseCall parses a line of MONITOR output, such as
//
//	1797542877.132023 [0 127.0.0.1:53968] "SET" "a\n" "\x00"
func parseCall(line string) (c call, err error) {
	stamp, rest, ok := strings.Cut(line, " [")
	from, text, ok2 := strings.Cut(rest, "] ")
	db, client, ok3 := strings.Cut(from, " ")
	seconds, micros, ok4 := strings.Cut(stamp, ".")
	if !ok || !ok2 || !ok3 || !ok4 {
		return c, fmt.Errorf("%w: %.100q", errLine, line)
	}
	var numbers [3]int64
	for i, s := range []string{seconds, micros, db} {
		numbers[i], err = strconv.ParseInt(s, 10, 64)
		if err != nil {
			return c, fmt.Errorf("%w: %.100q", errLine, line)
		}
	}
	c = call{at: time.Unix(numbers[0], numbers[1]*1000), db: int(numbers[2]), client: client}
	for text != "" {
		quoted, err := strconv.QuotedPrefix(text)
		if err != nil {
			return c, fmt.Errorf("%w: %.100q", errLine, line)
		}
		arg, err := strconv.Unquote(quoted) // MONITOR's escapes are valid in Go
		if err != nil {
			return c, fmt.Errorf("%w: %.100q", errLine, line)
		}
		c.args = append(c.args, arg)
		text = strings.TrimPrefix(text[len(quoted):], " ")
	}
	return c, nil
}

// monitor receives every command that a redis-server executes.
type monitor struct {
	conn net.Conn
	done sync.WaitGroup
	err  error
}

// startMonitor sends MONITOR, and calls handle for each reported command, sequentially.
func startMonitor(addr string, handle func(call)) (*monitor, error) {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	lines := bufio.NewReaderSize(conn, 1<<20)
	if _, err := conn.Write([]byte("MONITOR\r\n")); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	if line, err := lines.ReadString('\n'); err != nil || line != "+OK\r\n" {
		return nil, errors.Join(fmt.Errorf("MONITOR: %q", line), err, conn.Close())
	}
	m := &monitor{conn: conn}
	m.done.Go(func() {
		for {
			line, err := lines.ReadString('\n')
			if err != nil {
				if !errors.Is(err, net.ErrClosed) {
					m.err = fmt.Errorf("MONITOR ended too early, so some commands of the target are unknown: %w", err)
				}
				return
			}
			c, err := parseCall(strings.TrimSuffix(line[1:], "\r\n"))
			if err != nil {
				m.err = err
				return
			}
			handle(c)
		}
	})
	return m, nil
}

// close ends the monitor. It returns an error if some commands were missed.
func (m *monitor) close() error {
	m.conn.Close()
	m.done.Wait()
	return m.err
}

// writeCommands returns the commands of a redis-server that may write.
func writeCommands(addr string) (map[string]bool, error) {
	v, err := proctest.Call(addr, "COMMAND", "LIST", "FILTERBY", "ACLCAT", "write")
	if err != nil {
		return nil, err
	}
	all := map[string]bool{}
	for _, e := range v.Elems {
		all[e.Str] = true
	}
	return all, nil
}
