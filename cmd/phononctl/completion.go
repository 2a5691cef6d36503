package main

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"phonond/client"
	"phonond/cluster/shared/cli"
)

const (
	// completionTimeout bounds the cluster queries of a shell completion.
	completionTimeout = time.Second
	// maxCompletions limits the number of completion candidates.
	maxCompletions = 100
)

// source queries the cluster for shell completion candidates, given the preceding arguments. A tab separates a
// candidate from its description. The caller filters them by the prefix typed so far.
type source func(ctx context.Context, a *app, before []string, typed string) []string

// registerCompletions sets up shell completion for node ids, lock names and similar arguments.
func (a *app) registerCompletions(root *cobra.Command) {
	sourcesByCommand := map[string][]source{
		"node leave":         {nodeNames},
		"node remove":        {nodeNames},
		"node may-restart":   {nodeNames},
		"transfer-leader":    {groupNames, otherVoters},
		"digest":             {groupNames},
		"recover":            {groupNames},
		"region remove":      {regionNames},
		"region primary":     {regionNames},
		"region witness":     {regionNames},
		"mirror status":      {regionNames},
		"mirror resync":      {regionNames},
		"mirror verify":      {regionNames},
		"place":              {placedPrefixes, places},
		"lock info":          {lockNames},
		"lock force":         {lockNames, tokens},
		"refs":               {resourceNames},
		"references":         {resourceNames},
		"sessions close":     {sessionIDs},
		"records list":       {recordNames},
		"records show":       {recordNames, generations},
		"records retry":      {recordNames, generations},
		"records drop":       {recordNames, generations},
		"records aggregator": {recordNames},
		"records resolve":    {recordNames},
		"records forget":     {recordNames},
	}
	for path, sources := range sourcesByCommand {
		c, _, _ := root.Find(strings.Fields(path))
		c.ValidArgsFunction = a.completer(sources)
	}
}

// completer completes argument i from sources[i]. On error it returns no candidates, because a message would
// garble the user's prompt.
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
			// Offer only shell-safe names: clients choose them, and a shell would execute part of "a;reboot".
			if name != "" && strings.HasPrefix(name, typed) && isShellSafe(name) && len(offered) < maxCompletions {
				offered = append(offered, strings.TrimSuffix(name+"\t"+cli.Escape(about), "\t"))
			}
		}
		return offered, cobra.ShellCompDirectiveNoFileComp
	}
}

func nodeNames(ctx context.Context, a *app, _ []string, _ string) []string {
	members, _ := a.client.Admin().Members(ctx)
	return mapSlice(members, func(m client.Member) string { return m.ID })
}

func groupNames(ctx context.Context, a *app, _ []string, _ string) []string {
	groups, _ := a.client.Admin().Groups(ctx)
	return mapSlice(groups, func(g client.Group) string { return g.Group })
}

// otherVoters returns the possible leadership transfer targets of a group.
func otherVoters(ctx context.Context, a *app, before []string, _ string) (names []string) {
	g := a.group(ctx, before[0])
	for _, r := range g.Replicas {
		if r.Suffrage == "voter" && r.Node != g.Leader {
			names = append(names, r.Node)
		}
	}
	return names
}

func regionNames(ctx context.Context, a *app, _ []string, _ string) []string {
	regions, _ := a.client.Admin().Regions(ctx)
	return mapSlice(regions, func(r client.Region) string { return r.Name })
}

func placedPrefixes(ctx context.Context, a *app, _ []string, _ string) []string {
	placed, _ := a.client.Admin().Places(ctx)
	return mapSlice(placed.Rules, func(r client.Place) string { return r.Prefix })
}

func places(ctx context.Context, a *app, before []string, typed string) []string {
	return append(regionNames(ctx, a, before, typed), "spread", "default", "everywhere", "home")
}

// lockNames fetches at most maxCompletions locks, because a cluster may have millions.
func lockNames(ctx context.Context, a *app, _ []string, typed string) []string {
	names, _ := a.client.Admin().LockNames(ctx, typed, maxCompletions)
	return names
}

// tokens returns the tokens of a lock's holders.
func tokens(ctx context.Context, a *app, before []string, _ string) []string {
	l, _ := a.client.Admin().Lock(ctx, before[0])
	return mapSlice(l.Holders, func(h client.Holder) string { return strconv.FormatUint(h.Token, 10) + "\t" + h.Owner })
}

func sessionIDs(ctx context.Context, a *app, _ []string, _ string) []string {
	sessions, _ := a.client.Admin().Sessions(ctx)
	return mapSlice(sessions, func(s client.SessionInfo) string { return s.ID + "\t" + s.Name })
}

// recordNames, like generations, avoids [inDatabases], which prints warnings.
func recordNames(ctx context.Context, a *app, _ []string, typed string) []string {
	list, _ := client.InAllDatabases(ctx, a.client.Admin(), func(db client.Admin) ([]client.RecordInfo, error) {
		return db.Records(ctx, client.RecordFilter{Prefix: typed, Count: maxCompletions})
	})
	names := mapSlice(list, func(r client.RecordInfo) string { return r.Resource })
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

func generations(ctx context.Context, a *app, before []string, _ string) []string {
	list, _ := client.InAllDatabases(ctx, a.client.Admin(), func(db client.Admin) ([]client.RecordInfo, error) {
		return recordsOf(ctx, db, before[0], maxCompletions)
	})
	return mapSlice(list, func(r client.RecordInfo) string {
		return strconv.FormatUint(r.Generation, 10) + "\t" + r.State
	})
}

// resourceNames lists resources by a SCAN for their .nodelist keys. REF.LIST cannot select by prefix.
func resourceNames(ctx context.Context, a *app, _ []string, typed string) (names []string) {
	const prefix, suffix = "phonon_", ".nodelist"
	cursor := uint64(0)
	for len(names) < maxCompletions {
		keys, next, err := a.client.Redis().Scan(ctx, cursor, prefix+typed+"*"+suffix, 1000).Result()
		for _, key := range keys {
			names = append(names, strings.TrimSuffix(strings.TrimPrefix(key, prefix), suffix))
		}
		cursor = next
		if err != nil || next == 0 {
			break
		}
	}
	return names
}
