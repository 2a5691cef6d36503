package redisproto

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
)

// maxPrefixes bounds the prefixes of one client, because each new one is compared with all others.
const maxPrefixes = 1024

// CLIENT TRACKING ON|OFF [option ...]
func clientTracking(c *Client, args [][]byte) resp.Value {
	o, prefixes, errReply := c.parseTracking(args[3:])
	if errReply.IsError() {
		return errReply
	}
	on, ok := yesNo(args[2], "on", "off")
	switch {
	case !ok:
		return resp.ErrSyntax
	case !on:
		c.endTracking()
		return resp.OK
	}
	old := &trackOptions{bcast: o.bcast} // if tracking is off, compare with options that cannot conflict
	if c.tracked != nil {
		old = c.tracked.options.Load()
	}
	errReply = o.checkConflicts(old, prefixes)
	if errReply.IsError() {
		return errReply
	}
	if o.bcast {
		if len(prefixes) == 0 {
			prefixes = []string{""}
		}
		o.prefixes = slices.Compact(slices.Sorted(slices.Values(append(prefixes, old.prefixes...))))
	}
	cost := o.cost() - old.cost()
	if errReply = c.chargeSubscribed(cost); errReply.IsError() {
		return errReply
	}
	if o.noLoop {
		o.trackingID = fmt.Sprint(c.srv.trackingTable.run, "-", c.id)
	}
	c.srv.trackingTable.joining.Add(1)
	defer c.srv.trackingTable.joining.Add(-1)
	errReply = c.srv.backend.Track(c.ctx)
	if errReply.IsError() {
		c.releaseSubscribed(cost)
		return errReply
	}
	if to := c.srv.clients.get(o.redirect); to != nil {
		to.acceptRedirects(c)
	}
	c.track(o)
	return resp.OK
}

// cost returns the memory of the prefixes, in bytes.
func (o *trackOptions) cost() (bytes int64) {
	for _, prefix := range o.prefixes {
		bytes += int64(len(prefix) + subscriptionOverhead)
	}
	return bytes
}

// parseTracking reads the options of CLIENT TRACKING.
func (c *Client) parseTracking(args [][]byte) (o trackOptions, prefixes []string, errReply resp.Value) {
	for ; len(args) > 0; args = args[1:] {
		switch name := strings.ToLower(string(args[0])); {
		case name == "bcast":
			o.bcast = true
		case name == "optin":
			o.optIn = true
		case name == "optout":
			o.optOut = true
		case name == "noloop":
			o.noLoop = true
		case name == "prefix" && len(args) > 1:
			args = args[1:]
			prefixes = append(prefixes, string(args[0]))
		case name == "redirect" && len(args) > 1:
			args = args[1:]
			id, ok := respcodec.Integer(args[0])
			switch to := c.srv.clients.get(id); {
			case o.redirect != 0:
				return o, nil, resp.Err("ERR A client can only redirect to a single other client")
			case !ok:
				return o, nil, resp.ErrNotInteger
			case to == nil, !c.MayUseAll() && c.User() != to.User():
				// Only an unrestricted user may target another's client.
				return o, nil, resp.Err("ERR The client ID you want redirect to does not exist")
			}
			o.redirect = id
		default:
			return o, nil, resp.ErrSyntax
		}
	}
	return o, prefixes, errReply
}

// checkConflicts returns an error reply if the options conflict with each other or with the client's current ones.
func (o *trackOptions) checkConflicts(old *trackOptions, prefixes []string) (errReply resp.Value) {
	switch {
	case !o.bcast && len(prefixes) > 0:
		return resp.Err("ERR PREFIX option requires BCAST mode to be enabled")
	case o.bcast != old.bcast:
		return resp.Err("ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then re-enabling it with a different mode.")
	case o.bcast && (o.optIn || o.optOut):
		return resp.Err("ERR OPTIN and OPTOUT are not compatible with BCAST")
	case o.optIn && o.optOut:
		return resp.Err("ERR You can't specify both OPTIN mode and OPTOUT mode")
	case o.optIn && old.optOut, o.optOut && old.optIn:
		return resp.Err("ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then re-enabling it with a different mode.")
	case len(prefixes)+len(old.prefixes) > maxPrefixes:
		return resp.Err(fmt.Sprintf("ERR too many tracking prefixes (limit %d per client)", maxPrefixes))
	}
	overlap := func(a, b string) bool { return strings.HasPrefix(a, b) || strings.HasPrefix(b, a) }
	for i, p := range prefixes {
		for _, other := range old.prefixes {
			if overlap(p, other) {
				return errOverlap(p, "an existing", other)
			}
		}
		for _, other := range prefixes[i+1:] {
			if overlap(p, other) {
				return errOverlap(p, "another provided", other)
			}
		}
	}
	return errReply
}

func errOverlap(prefix, which, other string) resp.Value {
	return resp.Err("ERR Prefix " + quoted([]byte(prefix)) + " overlaps with " + which + " prefix " +
		quoted([]byte(other)) + ". Prefixes for a single client must not overlap.")
}

// track turns tracking on, or changes its options.
func (c *Client) track(o trackOptions) {
	t := c.tracked
	if t == nil {
		t = &tracker{id: c.id, account: &c.account, box: &c.box, table: &c.srv.trackingTable}
	}
	t.options.Store(&o)
	t.broken.Store(false)
	if c.tx.executing { // inside EXEC, the transaction's reads have already run without tracking
		t.hold()
		t.invalidate(nil)
	}
	c.tracked = t
	c.listen()
	c.srv.trackingTable.add(t)
}

// endTracking turns tracking off.
func (c *Client) endTracking() {
	if c.tracked == nil {
		return
	}
	c.srv.trackingTable.remove(c.tracked)
	c.releaseSubscribed(c.tracked.options.Load().cost())
	c.tracked = nil
	c.listen()
}

// acceptRedirects makes c a REDIRECT target. It permanently moves c to its own goroutine, because the event
// loop assumes that nobody else writes to its clients.
func (c *Client) acceptRedirects(from *Client) {
	c.box.redirects.Store(true)
	c.wire.Out.SetQueued(true)
	for c.wire.Out.Detached() && c.ctx.Err() == nil && from.ctx.Err() == nil {
		c.loop.wake(c)
		time.Sleep(time.Millisecond) // wait until the event loop has answered c's current command
	}
}

// CLIENT TRACKINGINFO
func clientTrackingInfo(c *Client, _ [][]byte) resp.Value {
	flags := []string{"off"}
	redirect := int64(-1)
	prefixes := []string(nil)
	if t := c.tracked; t != nil {
		o, caching := t.options.Load(), t.caching.Load()
		flags = []string{"on"}
		redirect = o.redirect
		prefixes = o.prefixes
		for _, f := range []struct {
			name string
			set  bool
		}{
			{"bcast", o.bcast},
			{"optin", o.optIn},
			{"caching-yes", o.optIn && caching},
			{"optout", o.optOut},
			{"caching-no", o.optOut && caching},
			{"noloop", o.noLoop},
			{"broken_redirect", t.broken.Load()},
		} {
			if f.set {
				flags = append(flags, f.name)
			}
		}
	}
	return resp.Pairs(
		resp.Str("flags"), resp.Value{Kind: resp.Set, Elems: resp.Strs(flags...).Elems},
		resp.Str("redirect"), resp.Int64(redirect),
		resp.Str("prefixes"), resp.Strs(prefixes...),
	)
}

// CLIENT GETREDIR
func clientGetRedir(c *Client, _ [][]byte) resp.Value {
	if c.tracked == nil {
		return resp.Int(-1)
	}
	return resp.Int64(c.tracked.options.Load().redirect)
}

// CLIENT CACHING YES|NO
func clientCaching(c *Client, args [][]byte) resp.Value {
	if c.tracked == nil {
		return resp.Err("ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled")
	}
	yes, ok := yesNo(args[2], "yes", "no")
	o := c.tracked.options.Load()
	switch {
	case !ok:
		return resp.ErrSyntax
	case yes && !o.optIn:
		return resp.Err("ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.")
	case !yes && !o.optOut:
		return resp.Err("ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.")
	}
	c.tracked.caching.Store(true)
	return resp.OK
}
