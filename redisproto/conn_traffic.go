package redisproto

import (
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// isTraffic reports whether bulk work should yield to a call that got this reply.
func (c *Client) isTraffic(spec *command.Spec, reply *resp.Value) bool {
	switch {
	case c.attrs.name == command.BulkClientName:
		return false
	case !spec.HasKeys(): // monitoring, keep-alives, backups and restores
		return false
	case reply.IsError(): // clients that a restore shuts out are best served by its end
		return false
	case spec.Has(command.Blocking) && (reply.Kind == resp.Nil || reply.Kind == resp.NilArray): // an idle consumer
		return false
	}
	return spec.Name != "ref.claim" && spec.Name != "agg.claim" // idle workers poll with these
}
