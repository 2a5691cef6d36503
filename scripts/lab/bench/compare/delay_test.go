//go:build linux

package main

import (
	"bytes"
	"io"
	"testing"
	"time"
)

func TestDelayLineBuffersEverythingAndKeepsTheOrder(t *testing.T) {
	src, in := io.Pipe()
	out, dst := io.Pipe()
	go func() { dst.CloseWithError(delayLine(dst, src, time.Millisecond)) }()
	// Nothing reads yet, so a bounded line would block these writes.
	var want []byte
	for i := range 10_000 {
		segment := []byte{byte(i), byte(i >> 8)}
		want = append(want, segment...)
		in.Write(segment)
	}
	in.Close()
	if got, err := io.ReadAll(out); err != nil || !bytes.Equal(got, want) {
		t.Errorf("got %d bytes, want the %d that were written, in order: %v", len(got), len(want), err)
	}
}

func TestDelayLineNeverDeliversEarly(t *testing.T) {
	const delay = 5 * time.Millisecond
	src, in := io.Pipe()
	out, dst := io.Pipe()
	go delayLine(dst, src, delay)
	defer out.Close()
	defer in.Close()
	for b := make([]byte, 1); b[0] < 3; b[0]++ {
		began := time.Now()
		in.Write(b)
		if _, err := out.Read(b); err != nil || time.Since(began) < delay {
			t.Fatalf("byte %d took %s, want at least %s: %v", b[0], time.Since(began), delay, err)
		}
	}
}
