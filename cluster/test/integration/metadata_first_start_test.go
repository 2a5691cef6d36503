package integration

import (
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/scripts/harness/virtualtime"
)

func TestMetadataChangeDuringTheFirstStartWaitsOrGetsLOADING(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		c := New(t, Region{"east", 3})
		defer c.Close()
		c.Net.Latency("east", "east", 20*time.Millisecond) // separates the system group's election from its first write
		for _, node := range c.Names() {
			c.Start(node)
		}
		var wg sync.WaitGroup
		for _, node := range c.Names() {
			for _, call := range [][]string{
				{"FUNCTION", "LOAD", "REPLACE", library("f", "return 1")},
				{"ACL", "SETUSER", "app"},
				{"CONFIG", "SET", "notify-keyspace-events", "KEA"},
				{"PHONON.IMPORT", "BEGIN", "source", "--from source"},
			} {
				cl := c.Client(node)
				wg.Go(func() {
					defer cl.Close()
					v := cl.Do(call...)
					for ; strings.HasPrefix(v.Str, "LOADING "); v = cl.Do(call...) {
						time.Sleep(time.Millisecond)
					}
					if v.IsError() {
						t.Errorf("%s on %s: %s", call[:2], node, v.Str)
					}
				})
			}
		}
		wg.Wait()
	})
}
