// Package logtest lets a test check what the default logger writes.
package logtest

import (
	"bytes"
	"log"
	"strings"
	"sync"
	"testing"
)

// Log is the captured text. It is safe for concurrent use.
type Log struct {
	mu   sync.Mutex
	text bytes.Buffer
}

// Capture redirects the default logger until the test ends. It must not be used in a parallel test.
func Capture(t *testing.T) *Log {
	l, before := &Log{}, log.Writer()
	log.SetOutput(l)
	t.Cleanup(func() { log.SetOutput(before) })
	return l
}

func (l *Log) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

// Count returns how often a text was logged.
func (l *Log) Count(text string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text.String(), text)
}

// Want checks how often a text was logged since the last call.
func (l *Log) Want(t *testing.T, text string, times int) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if got := l.text.String(); strings.Count(got, text) != times {
		t.Errorf("logged %q, want %q %d times", got, text, times)
	}
	l.text.Reset()
}
