package redisproto

import (
	"context"
	"maps"
	"slices"
	"strings"

	"phonond/redisproto/glob"
	"phonond/redisproto/resp"
)

// CONFIG GET pattern [pattern ...]
func configGet(c *Client, args [][]byte) resp.Value {
	found := map[string]Setting{} // keyed by the name as the client spelled it, unless a pattern matched
	for _, arg := range args[2:] {
		asked := string(arg)
		lower := strings.ToLower(string(arg))
		if !strings.ContainsAny(asked, "[*?") {
			if setting, ok := c.srv.settings[lower]; ok {
				found[asked] = setting
			}
			continue
		}
		if refusal := glob.Refusal(arg); refusal != "" {
			return resp.Err(refusal)
		}
		pattern := glob.Compile(lower)
		for name, setting := range c.srv.settings {
			if pattern.Match(name) {
				found[name] = setting
			}
		}
	}
	var pairs []resp.Value
	for _, name := range slices.Sorted(maps.Keys(found)) {
		pairs = append(pairs, resp.Str(name), resp.Str(found[name].Get()))
	}
	return resp.Pairs(pairs...)
}

// CONFIG SET name value [name value ...]
//
// If any value is invalid, nothing changes. If applying a valid value fails, earlier ones stay applied.
func configSet(c *Client, args [][]byte) resp.Value {
	if len(args)%2 != 0 {
		return resp.ErrSyntax
	}
	seen := map[string]bool{}
	failed := func(name, why string) resp.Value {
		return resp.Err("ERR CONFIG SET failed (possibly related to argument '" + name + "') - " + resp.OneLine(why))
	}
	// As in Redis, check all names first, then the values.
	for i := 2; i < len(args); i += 2 {
		name := strings.ToLower(string(args[i]))
		s, ok := c.srv.settings[name]
		switch {
		case !ok:
			return resp.Err("ERR Unknown option or number of arguments for CONFIG SET - " + quoted(args[i]))
		case s.Set == nil:
			return failed(name, "can't set immutable config")
		case seen[name]:
			return failed(name, "duplicate parameter")
		}
		seen[name] = true
	}
	var applies []func(context.Context) error
	for i := 2; i < len(args); i += 2 {
		name := strings.ToLower(string(args[i]))
		apply, err := c.srv.settings[name].Set(string(args[i+1]))
		if err != nil {
			return failed(name, err.Error())
		}
		applies = append(applies, apply)
	}
	for i, apply := range applies {
		switch err := apply(c.ctx); {
		case resp.PrefixOf(err) != "ERR":
			return resp.Failure(err)
		case err != nil:
			return failed(strings.ToLower(string(args[2+2*i])), err.Error())
		}
	}
	return resp.OK
}

// CONFIG REWRITE
func configRewrite(*Client, [][]byte) resp.Value {
	return resp.Err("ERR The server is running without a config file")
}

// CONFIG RESETSTAT
//
// It keeps the slow log and the latency events, which SLOWLOG RESET and LATENCY RESET delete.
func configResetStat(c *Client, _ [][]byte) resp.Value {
	c.srv.meter.Reset()
	if c.srv.cfg.ResetStats != nil {
		c.srv.cfg.ResetStats()
	}
	return resp.OK
}
