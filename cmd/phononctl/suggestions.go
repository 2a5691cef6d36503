package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"phonond/client/endpoint"
)

// commandSuggestions maps command names from Consul, etcd, redis-cli and CockroachDB to ours.
var commandSuggestions = map[string]string{
	"nodes": "members", "peers": "members", "servers": "members",
	"cluster": "status", "endpoint": "status", "health": "status", "info": "status", "ping": "status",
	"leader": "groups", "leaders": "groups", "raft": "groups", "replicas": "groups",
	"failover": "transfer-leader", "move-leader": "transfer-leader",
	"leave": "node leave", "decommission": "node leave", "drain": "node leave", "forget": "node remove",
	"snapshot": "backup", "save": "backup", "bgsave": "backup",
	"lease": "sessions", "leases": "sessions", "unlock": "lock force",
	"dead-letters": "records", "dlq": "records", "jobs": "records", "refs": "references",
}

// flagSuggestions maps flag names from Consul, etcd, redis-cli and CockroachDB to ours.
var flagSuggestions = map[string]string{
	"json":      "-o json",
	"yaml":      "-o json",
	"format":    "-o json",
	"endpoints": "--addr HOST:PORT",
	"http-addr": "--addr HOST:PORT",
	"n":         "--db NUMBER",
	"u":         urlSuggestion,
	"uri":       urlSuggestion,
	"url":       urlSuggestion,
}

const urlSuggestion = "--addr URL"

// commonRedisCommands are recognized in lower case too.
var commonRedisCommands = strings.Fields("get set del exists keys scan ttl expire type incr hget hset hgetall " +
	"lrange smembers publish subscribe eval dbsize flushall flushdb select config client monitor")

func unknownCommandError(root *cobra.Command, name string) error {
	if endpoint.KindOf(name) == endpoint.KindURL {
		return withSuggestion("a URL is not a command", urlSuggestion, nil)
	}
	root.SuggestionsMinimumDistance = 2
	text := fmt.Sprintf("unknown command %q", name)
	lower := strings.ToLower(name)
	known := commandSuggestions[lower]
	if slices.Contains(commandPaths(root), lower) {
		known = lower
	}
	upperCase := name == strings.ToUpper(name) && name != lower
	likeRedis := upperCase || slices.Contains(commonRedisCommands, lower)
	if likeRedis && known == "" {
		return fmt.Errorf("%s; send Redis commands to any node with redis-cli", text)
	}
	return withSuggestion(text, known, root.SuggestionsFor(name))
}

// lockVerbHint returns what the user probably wants if the name in "lock NAME CMD" was meant as a subcommand,
// or "".
func lockVerbHint(name string) string {
	switch strings.ToLower(name) {
	case "release", "unlock", "force", "break", "free", "clear", "delete", "del", "remove", "rm":
		return `"phononctl lock force KEY TOKEN" releases a lock`
	case "list", "ls":
		return `"phononctl locks" lists the locks`
	case "status", "info", "show", "get", "check", "describe", "inspect":
		return `"phononctl lock info KEY" shows a lock`
	case "acquire", "lock", "take", "try", "wait", "hold", "create", "run", "exec", "renew", "extend":
		return `"phononctl lock NAME -- CMD" holds a lock while CMD runs`
	case "help":
		return `"phononctl help lock" describes the command`
	}
	return ""
}

// unknownFlagError adds a suggestion to the error for an unknown flag.
func unknownFlagError(c *cobra.Command, name string, err error) error {
	if endpoint.KindOf(name) == endpoint.KindURL { // name ends at the first =, which may be inside the password
		return withSuggestion("a URL is not a flag", urlSuggestion, nil)
	}
	// Cobra suggests only command names, so present the flags as commands. Allow one typo per three letters.
	flags := &cobra.Command{SuggestionsMinimumDistance: len(name) / 3}
	add := func(f *pflag.Flag) {
		flags.AddCommand(&cobra.Command{Use: "--" + f.Name, Run: func(*cobra.Command, []string) {}})
	}
	c.NonInheritedFlags().VisitAll(add)
	c.InheritedFlags().VisitAll(add)
	var near []string
	if len(name) > 1 { // a single letter would match every flag that starts with it
		near = flags.SuggestionsFor("--" + name)
	}
	return withSuggestion(err.Error(), flagSuggestions[strings.ToLower(name)], near)
}

// withSuggestion returns an error that asks "did you mean" known or, if that is "", the names in near.
func withSuggestion(text, known string, near []string) error {
	if known != "" {
		near = []string{known}
	}
	if len(near) > 0 {
		text += "; did you mean " + strings.Join(near, " or ") + "?"
	}
	return errors.New(text)
}

// commandPaths returns the paths of c and of all commands below it, including hidden ones.
func commandPaths(c *cobra.Command) []string {
	paths := []string{pathOf(c)}
	for _, sub := range c.Commands() {
		paths = append(paths, commandPaths(sub)...)
	}
	return paths
}
