package redisproto

import "phonond/redisproto/command"

// call builds the Call for a data command, with the client's signature if the spec or NOLOOP tracking needs it.
func (c *Client) call(e *entry, db int, args [][]byte) command.Call {
	call := command.Call{Spec: e.spec, DB: db, Args: args}
	if e.spec.Rewrite != nil {
		call.Args = e.spec.Rewrite(args)
	}
	if e.spec.Strict != nil {
		mayRead := c.MayUseAll() || c.mayGet(string(args[1]))
		if name := e.spec.Strict(mayRead); name != "" {
			call.Args = append([][]byte{[]byte(name)}, args[1:]...)
		}
	}

	trackingID := ""
	if c.tracked != nil {
		trackingID = c.tracked.options.Load().trackingID
	}
	if trackingID != "" || e.spec.Signed != nil && e.spec.Signed(args) {
		if signature := c.signature(e.spec, trackingID); c.signed == nil || *c.signed != signature {
			c.signed = new(signature)
		}
		call.Client = c.signed
	}
	return call
}

// signature returns the client's signature for a call. For scripts and acquisitions it includes the user, for
// permission checks or the audit log.
func (c *Client) signature(spec *command.Spec, trackingID string) string {
	u := c.account.perms.Load()
	ownSessionsOnly := spec.Has(command.SessionAware) && !c.MayUseAllKeys()
	if ownSessionsOnly || spec.RunsScript() && !u.Unlimited() {
		return command.Signature(c.addr, c.attrs.name, u.Name, trackingID)
	}
	signature := command.Signature(c.addr, c.attrs.name, "", trackingID)
	if spec.RunsScript() && u.Name != defaultUser {
		return command.WithAccount(signature, u.Name)
	}
	return signature
}
