package transfer_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"

	"phonond/cmd/internal/transfer"
	"phonond/scripts/harness/proctest"
)

// onRestore is a go-redis hook that runs a function in place of the first pipeline of RESTOREs, unless that returns nil.
type onRestore struct {
	once *sync.Once
	run  func() error
}

func (onRestore) DialHook(next redis.DialHook) redis.DialHook          { return next }
func (onRestore) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (h onRestore) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) (err error) {
		if strings.EqualFold(cmds[0].Name(), "restore") {
			h.once.Do(func() { err = h.run() })
		}
		if err != nil {
			return err
		}
		return next(ctx, cmds)
	}
}

// copyWith copies between two servers, and calls during at the first write.
func copyWith(t *testing.T, source, target string, during func() error) transfer.Report {
	t.Helper()
	hook := onRestore{once: new(sync.Once), run: during}
	server := func(addr string) transfer.Server {
		return transfer.Server{Name: addr, Open: func(db int, greet transfer.ConnectHook) *redis.Client {
			c := redis.NewClient(&redis.Options{
				Addr: addr, DB: db, OnConnect: greet, Protocol: 2, MaxRetries: -1, ReadTimeout: proctest.Timeout,
			})
			c.AddHook(hook)
			return c
		}}
	}
	r, err := transfer.New(transfer.Options{From: server(source), To: server(target)}).Run(t.Context())
	must(t, err)
	return r
}

func TestImportRaisesTokensAboveThoseIssuedDuringTheCopy(t *testing.T) {
	source := startCluster(t, proctest.Region{Name: "a", Nodes: 1}).Nodes()[0].RESP
	target := startCluster(t, proctest.Region{Name: "b", Nodes: 1}).Nodes()[0].RESP
	pipe(t, dial(t, source), [][]string{{"set", "k", "v"}})
	const late = 1 << 52
	copyWith(t, source, target, func() error {
		v, err := proctest.Call(source, "phonon.raise-tokens", fmt.Sprint(late))
		if v.IsError() {
			t.Errorf("PHONON.RAISE-TOKENS = %v", v)
		}
		return err
	})
	if got := pipe(t, dial(t, target), [][]string{{"lock.acquire", "l", "me", "1000"}})[0].Elems[0].Int; got <= late {
		t.Errorf("next token = %d, want more than %d", got, int64(late))
	}
}

// withholder passes on all requests but the first RESTORE.
type withholder struct {
	io.Writer
	done *atomic.Bool
}

func (w withholder) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte("\r\nrestore\r\n")) && w.done.CompareAndSwap(false, true) {
		return len(p), nil
	}
	return w.Writer.Write(p)
}

func TestImportNamesANodeThatHasNotAnsweredAWrite(t *testing.T) {
	source := proctest.RunRedis(t)
	pipe(t, dial(t, source), [][]string{{"set", "k", "v"}})
	target := startCluster(t, proctest.Region{Name: "a", Nodes: 1}).Nodes()[0].RESP
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer ln.Close()
	var withheld atomic.Bool
	go func() {
		for near, err := ln.Accept(); err == nil; near, err = ln.Accept() {
			if far, err := net.Dial("tcp", target); err == nil {
				go func() { io.Copy(near, far); near.Close() }()
				go func() { io.Copy(withholder{far, &withheld}, near); far.Close() }()
			}
		}
	}()

	node := ln.Addr().String()
	r, code, stderr := report(t, t.TempDir(), node,
		"import", "--from", "redis://"+source, "--replace", "--allow-partial", "--timeout", "3s")
	if code != 4 || r.Copied != 1 || !strings.Contains(stderr, "may still apply it: "+node) {
		t.Errorf("exit code %d, %+v\n%s", code, r, stderr)
	}
}
