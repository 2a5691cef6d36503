package redisproto

import (
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// do executes calls as local reads if possible, and otherwise in the backend.
func (c *Client) do(calls []command.Call) []resp.Value {
	spent := c.batch.spent
	c.batch.spent = 0
	began := time.Now()
	if replies, ok := c.tryLocalRead(calls, false); ok {
		return replies
	}
	defer c.localReads.sawLatest()
	if c.localReads.allowStale && len(calls) == 1 { // the attempt may have waited for the leader
		spent, began = spent+time.Since(began), time.Now()
	}
	replies := c.srv.do(command.WithSpent(&c.holdCtx, spent), calls)

	// A call and the checks of its session share one request timeout, of which spent is the part already used. In a
	// pipeline, the backend's time is not counted: one slow call would leave no time to confirm the locks that the
	// others have acquired, and their clients would get TIMEOUT.
	if len(calls) == 1 {
		spent += time.Since(began)
	}
	for i := range min(len(calls), len(replies)) {
		if calls[i].Spec.Has(command.SessionAware) && !isUnanswered(replies[i]) {
			replies[i] = c.confirmGrant(calls[i], replies[i], spent)
		}
	}
	return replies
}

// exec is like [Client.do], but executes calls as one transaction.
func (c *Client) exec(calls []command.Call) resp.Value {
	if len(c.tx.watched.versions) == 0 {
		if replies, ok := c.tryLocalRead(calls, true); ok {
			return resp.List(replies...)
		}
	}
	defer c.localReads.sawLatest()
	spent, errReply := c.prepareSessions(calls)
	if errReply.IsError() {
		return errReply
	}
	began := time.Now()
	outcome := c.srv.backend.Exec(command.WithSpent(&c.holdCtx, spent), c.tx.watched.versions, calls)
	return c.confirmTransaction(calls, outcome, spent+time.Since(began))
}
