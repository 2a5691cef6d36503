package redisproto

import (
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// isTraffic reports whether a call with this reply shows that an application is busy. Bulk work, such as a restore or
// import, slows down while there are such calls. Its own calls must not count, nor those that idle clients send anyway.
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
