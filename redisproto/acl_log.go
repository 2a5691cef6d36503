package redisproto

import (
	"bytes"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
)

const (
	// maxDenials is the default of acllog-max-len.
	maxDenials = 128
	// maxDenialText is the length in bytes at which an ACL LOG entry truncates its object and user name.
	maxDenialText = 256
	// denialMergeWindow is the window within which identical denials share an entry.
	denialMergeWindow = time.Minute
)

// denials holds the latest denied logins and commands for ACL LOG.
type denials struct {
	max    atomic.Int64
	mu     sync.Mutex
	latest []*denial // the ACL LOG entries, newest first
}

// denial is an entry of ACL LOG.
type denial struct {
	reason, context, object, user string

	client string // the client's CLIENT LIST line; "" for a script, whose client may be on another node
	count  int
	last   time.Time
}

// note records a denial.
func (d *denials) note(n denial) {
	n.count = 1
	n.last = time.Now()
	// A substring would keep the whole text alive.
	n.object = strings.Clone(n.object[:min(len(n.object), maxDenialText)])
	n.user = strings.Clone(n.user[:min(len(n.user), maxDenialText)])
	if n.context == "" {
		n.context = "toplevel"
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for i, old := range d.latest {
		same := old.reason == n.reason && old.context == n.context && old.object == n.object && old.user == n.user
		if same && n.last.Sub(old.last) < denialMergeWindow {
			n.count += old.count
			d.latest = append(d.latest[:i], d.latest[i+1:]...)
			break
		}
	}
	d.latest = append([]*denial{&n}, d.latest...)
	d.latest = d.latest[:min(len(d.latest), int(d.max.Load()))]
}

func resetsLog(args [][]byte) bool {
	return len(args) == 3 && bytes.EqualFold(args[2], []byte("RESET"))
}

// ACL LOG [count|RESET]
func aclLog(c *Client, args [][]byte) resp.Value {
	d := &c.srv.users.denials
	d.mu.Lock()
	defer d.mu.Unlock()
	count := int64(10)
	switch {
	case len(args) > 3:
		return errSubcommand(args)
	case resetsLog(args):
		d.latest = nil
		return resp.OK
	case len(args) == 3:
		n, ok := respcodec.Integer(args[2])
		if !ok {
			return resp.ErrNotInteger
		}
		count = max(n, 0)
	}
	var list []resp.Value
	for _, n := range d.latest {
		if int64(len(list)) == count {
			break
		}
		if !maySeeDenial(c.account.perms.Load(), n) {
			continue
		}
		list = append(list, resp.Pairs(
			resp.Str("count"), resp.Int(n.count),
			resp.Str("reason"), resp.Str(n.reason),
			resp.Str("context"), resp.Str(n.context),
			resp.Str("object"), resp.Str(n.object),
			resp.Str("username"), resp.Str(n.user),
			resp.Str("age-seconds"), resp.Str(fmt.Sprintf("%.3f", time.Since(n.last).Seconds())),
			resp.Str("client-info"), resp.Str(c.hideClientNames(n.client)),
		))
	}
	return resp.List(list...)
}
