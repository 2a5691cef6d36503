package main

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"phonond/client"
)

const (
	// completionTimeout is how long a shell waits for words from the cluster.
	completionTimeout = time.Second
	// maxCompletions is how many words a shell offers.
	maxCompletions = 100
)

// source returns words from the cluster that may stand behind others. A tab separates a word from its description. It may
// return words that do not begin with typed.
type source func(ctx context.Context, a *app, before []string, typed string) []string

// registerCompletions has the shell complete the names of nodes, locks and the like.
func (a *app) registerCompletions(root *cobra.Command) {
	for path, sources := range map[string][]source{
		"node leave": {nodeNames}, "node remove": {nodeNames}, "node may-restart": {nodeNames},
		"transfer-leader": {groupNames, otherVoters}, "digest": {groupNames}, "recover": {groupNames},
		"region remove": {regionNames}, "region primary": {regionNames}, "region witness": {regionNames},
		"mirror status": {regionNames}, "mirror resync": {regionNames}, "mirror verify": {regionNames},
		"place": {placedPrefixes, places}, "lock info": {lockNames}, "lock force": {lockNames, tokens},
		"refs": {resourceNames}, "references": {resourceNames}, "sessions close": {sessionIDs},
	} {
		c, _, _ := root.Find(strings.Fields(path))
		c.ValidArgsFunction = a.completer(sources)
	}
}

// completer completes each word from its source. Without an answer, it offers nothing: an error would disturb the line that
// the person types.
func (a *app) completer(sources []source) cobra.CompletionFunc {
	return func(c *cobra.Command, before []string, typed string) (offered []string, _ cobra.ShellCompDirective) {
		a.timeout = completionTimeout
		if len(before) >= len(sources) || !isShellSafe(typed) || a.connect(c) != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		defer a.client.Close()
		ctx, cancel := context.WithTimeout(context.Background(), completionTimeout)
		defer cancel()
		for _, word := range sources[len(before)](ctx, a, before, typed) {
			name, about, _ := strings.Cut(word, "\t")
			// Clients choose names, and a shell would run a part of "a;reboot".
			if name != "" && strings.HasPrefix(name, typed) && isShellSafe(name) && len(offered) < maxCompletions {
				offered = append(offered, strings.TrimSuffix(name+"\t"+sanitize(about), "\t"))
			}
		}
		return offered, cobra.ShellCompDirectiveNoFileComp
	}
}

func namesIn[T any](list []T, name func(T) string) (names []string) {
	for _, each := range list {
		names = append(names, name(each))
	}
	return names
}

func nodeNames(ctx context.Context, a *app, _ []string, _ string) []string {
	members, _ := a.client.Admin().Members(ctx)
	return namesIn(members, func(m client.Member) string { return m.ID })
}

func groupNames(ctx context.Context, a *app, _ []string, _ string) []string {
	groups, _ := a.client.Admin().Groups(ctx)
	return namesIn(groups, func(g client.Group) string { return g.Group })
}

// otherVoters returns the nodes that can take over the lead of a group.
func otherVoters(ctx context.Context, a *app, before []string, _ string) (names []string) {
	groups, _ := a.client.Admin().Groups(ctx)
	for _, g := range groups {
		for _, r := range g.Replicas {
			if g.Group == before[0] && r.Suffrage == "voter" && r.Node != g.Leader {
				names = append(names, r.Node)
			}
		}
	}
	return names
}

func regionNames(ctx context.Context, a *app, _ []string, _ string) []string {
	regions, _ := a.client.Admin().Regions(ctx)
	return namesIn(regions, func(r client.Region) string { return r.Name })
}

func placedPrefixes(ctx context.Context, a *app, _ []string, _ string) []string {
	placed, _ := a.client.Admin().Places(ctx)
	return namesIn(placed.Rules, func(r client.Place) string { return r.Prefix })
}

func places(ctx context.Context, a *app, before []string, typed string) []string {
	return append(regionNames(ctx, a, before, typed), "spread", "default", "everywhere", "home")
}

// lockNames reads no more locks than are offered, because a cluster may have millions.
func lockNames(ctx context.Context, a *app, _ []string, typed string) []string {
	names, _ := a.client.Admin().LockNames(ctx, typed, maxCompletions)
	return names
}

// tokens returns the tokens of a lock's holders.
func tokens(ctx context.Context, a *app, before []string, _ string) (list []string) {
	l, _ := a.client.Admin().Lock(ctx, before[0])
	for _, h := range l.Holders {
		list = append(list, strconv.FormatUint(h.Token, 10)+"\t"+h.Owner)
	}
	return list
}

func sessionIDs(ctx context.Context, a *app, _ []string, _ string) (list []string) {
	sessions, _ := a.client.Admin().Sessions(ctx)
	for _, s := range sessions {
		list = append(list, s.ID+"\t"+s.Name)
	}
	return list
}

// resourceNames looks for the keys that phonon has for references. REF.LIST would read all keys before it answers.
func resourceNames(ctx context.Context, a *app, _ []string, typed string) (names []string) {
	const prefix, suffix = "phonon_", ".nodelist"
	for cursor := uint64(0); len(names) < maxCompletions; {
		keys, next, err := a.client.Redis().Scan(ctx, cursor, prefix+typed+"*"+suffix, 1000).Result()
		for _, key := range keys {
			names = append(names, strings.TrimSuffix(strings.TrimPrefix(key, prefix), suffix))
		}
		if cursor = next; err != nil || next == 0 {
			break
		}
	}
	return names
}
