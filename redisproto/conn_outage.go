package redisproto

import (
	"strings"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Programs written for Redis reconnect after a closed connection, but many treat an unknown error reply as fatal. With
// [Config.CloseOnOutage], they get the former in place of a [resp.Outage] reply. Programs written for phonond keep the
// reply, which tells them whether the command was applied. See docs/develop/adr/0046-close-on-outage.md.

// minLifetime is the least time for which an outage leaves a connection open. The port keeps accepting connections, so
// libraries reset their backoff with each one, and would otherwise reconnect in a busy loop.
const minLifetime = 500 * time.Millisecond

// ownLibrary is the part of a library's name by which it asks for error replies.
const ownLibrary = "phonond"

// outageState is what decides whether an outage closes a connection.
type outageState struct {
	dialect dialect
	closing bool // an outage reply was withheld: no later command runs, and no later reply is sent
}

// dialect is what a connection's commands have revealed about its program. One of phonond's own commands settles the
// question for good. Otherwise only the first two commands matter, because the Go client opens every connection with
// PING and HELLO: see [outageState.knowsPhonond].
type dialect byte

const (
	noCommands     dialect = iota
	onlyPing               // one PING, and nothing else
	pingThenHello          // began with PING and HELLO
	redisDialect           // nothing that a program written for Redis would not send
	phonondDialect         // final
)

// observe updates the dialect for a command.
func (o *outageState) observe(spec *command.Spec) {
	switch {
	case isOwn(spec):
		o.dialect = phonondDialect
	case o.dialect == phonondDialect, o.dialect == pingThenHello:
	case o.dialect == onlyPing && spec.Name == "hello":
		o.dialect = pingThenHello
	case o.dialect == noCommands && spec.Name == "ping":
		o.dialect = onlyPing
	default:
		o.dialect = redisDialect
	}
}

// isOwn reports whether a command is phonond's own. DELIFEQ is not Redis's either, but Valkey's.
func isOwn(spec *command.Spec) bool { return spec.Since == "" && spec.Name != "delifeq" }

// knowsPhonond reports whether the client was written for phonond. All releases of the Go client, and so of phononctl,
// send PING before go-redis's HELLO. So does redis-py with RESP3 and health checks, but it then gives another name.
func (o *outageState) knowsPhonond(library string) bool {
	goClient := o.dialect == pingThenHello && (library == "" || strings.HasPrefix(library, "go-redis"))
	return goClient || o.dialect == phonondDialect || strings.Contains(library, ownLibrary)
}

// closeInsteadOf reports whether an outage reply must be withheld, and if so makes the connection close after the
// earlier replies. An element of EXEC's reply is always sent: the transaction has been applied, and a library would
// repeat it after a broken connection. A connection to which a session is bound stays, because only phonond's own
// commands bind one.
func (c *Client) closeInsteadOf(reply resp.Value) bool {
	mayClose := !c.tx.executing && c.srv.cfg.CloseOnOutage && c.account.inProcess == nil
	if !mayClose || c.outage.knowsPhonond(c.attrs.libName) {
		return false
	}
	c.outage.closing = true
	c.quit = true
	c.srv.stats.Outages.Add(1)
	if c.srv.outageWarning.due() {
		c.srv.cfg.Logger.Warn("closing client connections instead of replying with an error, because resp.close_on_outage is set; see phononctl status",
			"client", c.addr, "error", reply.Str)
	}
	return true
}

// stalled closes the connection of a blocking call that is outwaiting an outage. Otherwise the client would not look
// for another node, and its read timeout might expire, which is fatal to some programs. The call is canceled as after
// any disconnect: an element that it has taken is put back only if the group answers within the request timeout.
func (c *Client) stalled(reply resp.Value) {
	if !c.outage.closing && c.closeInsteadOf(reply) {
		c.delayClose()
		c.Kill()
	}
}

// delayClose sends the replies that precede the withheld one, and waits until the connection has reached minLifetime.
func (c *Client) delayClose() {
	c.flush()
	select {
	case <-time.After(minLifetime - time.Since(c.created)):
	case <-c.ctx.Done():
	case <-c.srv.life.open.Done():
	}
}
