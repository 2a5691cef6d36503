package scripting

import (
	"time"

	"phonond/cluster/group/scripts"
	"phonond/cluster/rpc"
	"phonond/fsm"
	"phonond/redisproto"
	"phonond/redisproto/resp"
)

// FUNCTION KILL
func (c *Commands) kill(client *redisproto.Client, _ [][]byte) resp.Value {
	return c.Router().Do(client.Context(), fsm.Call("SCRIPT", "KILL"))[0]
}

// runningFunction is the reply to the "function" RPC: a node's longest-running function. Name is "" if no
// function is slow.
type runningFunction struct {
	Name    string   `json:"name"`
	Command []string `json:"command"`
	Ms      int64    `json:"ms"`
}

// longest returns the longest-running function on this node.
func (c *Commands) longest() (longest runningFunction) {
	var found *scripts.RunningFunction
	for _, g := range c.Groups() {
		if f := g.Scripts().RunningFunction(); f != nil && (found == nil || f.Began.Before(found.Began)) {
			found = f
		}
	}
	if found != nil {
		longest = runningFunction{found.Name, found.Command, time.Since(found.Began).Milliseconds()}
	}
	return longest
}

// FUNCTION STATS
func (c *Commands) stats(*redisproto.Client, [][]byte) resp.Value {
	answers := rpc.CallAllJSON[runningFunction](c.Peers, "function", nil)
	var longest runningFunction
	for _, f := range answers {
		if f.Name != "" && (longest.Name == "" || f.Ms > longest.Ms) {
			longest = f
		}
	}
	script := resp.Null
	if longest.Name != "" {
		script = resp.Fields("name", longest.Name, "command", resp.Strs(longest.Command...), "duration_ms", longest.Ms)
	}
	libraries, functions := c.State.Load().Libraries, 0
	for _, l := range libraries {
		functions += len(l.Functions)
	}
	return resp.Fields("running_script", script, "engines", resp.Fields("LUA", resp.Fields("libraries_count", len(libraries), "functions_count", functions)))
}
