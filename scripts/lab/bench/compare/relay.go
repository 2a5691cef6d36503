//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"time"
)

// relayCommand is the subcommand with which this binary runs a relay. Its argument is the round trip between
// regions. It has a process of its own, so that the clients' goroutines and garbage do not add to the delay.
//
// It reads lines of three fields from standard input:
//
//	LISTEN TARGET REGION	forward connections from the address LISTEN to TARGET, which is in REGION
//	process PID REGION	the connections that this process dials come from REGION
const relayCommand = "relay"

// relay is a TCP proxy that delays connections between regions. A server advertises one address to all its
// peers, so the relay tells their regions apart by the process that dialed. This needs neither privileges nor
// knowledge of the protocol.
type relay struct {
	rtt     time.Duration
	mu      sync.Mutex
	regions map[string]string // by process id
}

func runRelay(_ context.Context, args []string) error {
	rtt, err := time.ParseDuration(args[0])
	if err != nil {
		return err
	}
	r := &relay{rtt: rtt, regions: map[string]string{}}
	for {
		var first, second, region string
		if _, err := fmt.Scanln(&first, &second, &region); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if first == "process" {
			r.mu.Lock()
			r.regions[second] = region
			r.mu.Unlock()
			continue
		}
		ln, err := net.Listen("tcp", first)
		if err != nil {
			return err
		}
		go serve(ln, func(conn net.Conn) { r.forward(conn, second, region) })
	}
}

// serve handles each connection in a goroutine, and then closes it. It returns when ln is closed.
func serve(ln net.Listener, handle func(net.Conn)) {
	for {
		conn, err := ln.Accept()
		if err != nil {
			return
		}
		go func() {
			defer conn.Close()
			handle(conn)
		}()
	}
}

// forward connects in to a target in a region. It refuses a process that it does not know yet, rather than give
// it a link without delay; servers dial again.
func (r *relay) forward(in net.Conn, target, region string) {
	accepted := time.Now()
	r.mu.Lock()
	regions := maps.Clone(r.regions)
	r.mu.Unlock()
	pid, err := dialer(in, slices.Collect(maps.Keys(regions)))
	if err != nil {
		return
	}
	out, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	defer out.Close()
	carry := func(dst, src net.Conn) { _, _ = io.Copy(dst, src) }
	if regions[pid] != region {
		time.Sleep(time.Until(accepted.Add(r.rtt))) // the TCP handshake
		carry = func(dst, src net.Conn) { _ = delayLine(dst, src, r.rtt/2) }
	}
	go func() {
		carry(out, in)
		out.Close()
	}()
	carry(in, out)
}
