package backup

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/redis/go-redis/v9"

	"phonond/client/admin"
	"phonond/redisproto/errprefix"
)

// metadata is the part of the cluster metadata that a backup carries. It has password hashes, so it is never printed.
type metadata struct {
	Users map[string]string `json:"users,omitempty"` // ACL rules by user name
	// ConfiguredPasswords has the hashes of resp.password. They are compared, but never restored: a copy in the cluster
	// would stay valid after the password file has changed.
	ConfiguredPasswords []string          `json:"configured_passwords,omitempty"`
	Settings            map[string]string `json:"settings,omitempty"`
	Rules               []admin.Place     `json:"rules,omitempty"` // has the default placement only if that is spread
	// Goal is the survival goal. It is compared, but never restored, because it must fit the new cluster's nodes.
	Goal string `json:"goal,omitempty"`
}

// Targets of a rule other than a region.
const (
	spread     = "spread"
	everywhere = "everywhere"
)

// MetadataCounts counts what a backup holds, or a restore has applied, besides keys and functions.
type MetadataCounts struct {
	Users    int `json:"users"`
	Settings int `json:"settings"`
	Rules    int `json:"rules"`
}

func (s *Summary) setMetadata(m metadata) {
	s.metadata = m
	s.MetadataCounts = MetadataCounts{Users: len(m.Users), Settings: len(m.Settings), Rules: len(m.Rules)}
}

// Applied reports what a restore has done with a backup's users, settings and placement rules.
type Applied struct {
	MetadataCounts
	Skipped []Skipped `json:"skipped,omitempty"`
}

// Skipped is a part of a backup that was not restored.
type Skipped struct {
	Kind   string `json:"kind"` // user, confirmation (by a node), password, setting, rule or goal
	Name   string `json:"name"`
	Reason string `json:"reason"`
}

func (a *Applied) skip(kind, name, reason string) {
	a.Skipped = append(a.Skipped, Skipped{Kind: kind, Name: name, Reason: reason})
}

func (a *Applied) skipRule(r admin.Place, reason string) {
	if r.Prefix == "" {
		r.Prefix = "default_placement"
	}
	a.skip("rule", r.Prefix+"="+r.Region, reason)
}

func denied(err error) bool { return redis.HasErrorPrefix(err, "NOPERM") }

// readMetadata completes the metadata in a reply to PHONON.BACKUP BEGIN.
func (j *Job) readMetadata(ctx context.Context, reply map[string]any) (m metadata, err error) {
	m.Users = stringMap(reply["users"])
	m.Settings = stringMap(reply["settings"])
	users, err := j.users(ctx)
	if err != nil && !denied(err) { // the reply has a warning about the denial
		return m, fmt.Errorf("users: %w", err)
	}
	// ACL LIST shows all passwords of the default user, and the reply only those that the cluster stores. The rest come
	// from the node's configuration.
	m.ConfiguredPasswords = without(users[defaultUser].hashes, parseUser(m.Users[defaultUser]).hashes)
	m.Rules, err = j.rules(ctx)
	return m, err
}

// metadataToRestore returns the metadata that a restore into an empty cluster applies. If that is the backup's own
// cluster, as after FLUSHALL, its metadata is newer: the backup would bring back retired passwords and deleted users.
func (j *Job) metadataToRestore(ctx context.Context, s Summary, a *Applied) (metadata, error) {
	switch {
	case j.KeysOnly:
		return metadata{}, nil
	case j.WithUsers || s.MetadataCounts == MetadataCounts{}:
		return s.metadata, nil
	}
	status, err := j.Client.Status(ctx)
	switch {
	case err != nil && !denied(err):
		return metadata{}, err
	case status.ClusterID != s.ClusterID:
		return s.metadata, nil
	}

	return metadata{}, j.skipDiffering(ctx, s.metadata, a)
}

// compareGoal records in a if the backup's cluster survived the loss of a region, and this other one may not.
func (j *Job) compareGoal(ctx context.Context, s Summary, a *Applied) error {
	const region = "region"
	if j.KeysOnly || s.metadata.Goal != region {
		return nil
	}
	switch status, err := j.Client.Status(ctx); {
	case denied(err):
		a.skip("goal", region, err.Error())
	case err != nil:
		return err
	case status.Goal != region && status.ClusterID != s.ClusterID:
		a.skip("goal", region, "this cluster has the survival goal "+status.Goal+`: run "phononctl survive region"`)
	}
	return nil
}

// skipDiffering records in a the parts of m that the cluster does not have as they are, or that cannot be compared.
func (j *Job) skipDiffering(ctx context.Context, m metadata, a *Applied) error {
	const reason = "the backup is of this cluster, which keeps its own unless you add --with-users"
	rules, err := j.rules(ctx)
	if err != nil && !denied(err) {
		return err
	}
	for _, r := range m.Rules {
		if !slices.Contains(rules, r) {
			a.skipRule(r, reason)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(m.Settings)) {
		v, err := j.Client.Do(ctx, "CONFIG", "GET", name)
		if err != nil && !denied(err) {
			return fmt.Errorf("setting %s: %w", name, err)
		}
		if value, ok := stringMap(v)[name]; !ok || value != m.Settings[name] {
			a.skip("setting", name, reason)
		}
	}

	users, err := j.users(ctx)
	if err != nil && !denied(err) {
		return fmt.Errorf("users: %w", err)
	}
	for _, name := range slices.Sorted(maps.Keys(m.Users)) {
		if !users[name].includes(m.user(name)) {
			a.skip("user", name, reason)
		}
	}
	return nil
}

// rules returns the cluster's placement rules, as they will be after the current migration.
func (j *Job) rules(ctx context.Context) ([]admin.Place, error) {
	places, err := j.Client.Places(ctx)
	return slices.DeleteFunc(places.Rules, func(r admin.Place) bool {
		return r.Prefix == "" && r.Region != spread
	}), err
}

// newRules returns the backup's rules for prefixes that have none in the cluster, and records the others in a.
func (j *Job) newRules(ctx context.Context, rules []admin.Place, a *Applied) (absent []admin.Place, err error) {
	if len(rules) == 0 {
		return nil, nil
	}
	present, err := j.rules(ctx)
	if err != nil && !denied(err) {
		return nil, err
	}
	for _, r := range rules {
		// A prefix can have two rules that do not conflict: one that places its keys, and one to read them everywhere.
		i := slices.IndexFunc(present, func(p admin.Place) bool {
			return p.Prefix == r.Prefix && (p.Region == everywhere) == (r.Region == everywhere)
		})
		switch {
		case err != nil:
			a.skipRule(r, err.Error())
		case i < 0:
			absent = append(absent, r)
		case present[i] == r:
			a.Rules++
		default:
			a.skipRule(r, "the cluster has its own rule for this prefix: "+present[i].Region)
		}
	}
	return absent, nil
}

// restoreRules adds the rules that fit the cluster, and reports whether there were any.
func (j *Job) restoreRules(ctx context.Context, id string, rules []admin.Place, a *Applied) (added bool, err error) {
	args := []any{"RULES", id}
	for _, r := range rules {
		args = append(args, r.Prefix, r.Region)
	}
	v, err := j.step(ctx, args...)
	reasons := stringList(v) // for each rule, why it was skipped, or "" if it was applied
	switch {
	case denied(err):
		reasons = slices.Repeat([]string{err.Error()}, len(rules))
	case err != nil:
		return false, err
	case len(reasons) != len(rules):
		return false, errUnexpected
	}

	for i, reason := range reasons {
		if reason != "" {
			a.skipRule(rules[i], reason)
		} else {
			a.Rules++
		}
	}
	return slices.Contains(reasons, ""), nil
}

// restoreUsersAndSettings uses ACL SETUSER and CONFIG SET, so their permissions, checks and audit records apply. It is
// idempotent.
func (j *Job) restoreUsersAndSettings(ctx context.Context, m metadata, a *Applied) error {
	for _, name := range slices.Sorted(maps.Keys(m.Settings)) {
		_, err := j.Client.Do(ctx, "CONFIG", "SET", name, legacySetting(name, m.Settings[name]))
		switch {
		case denied(err) || errprefix.UnknownSetting.Matches(err):
			a.skip("setting", name, err.Error())
		case err != nil:
			return fmt.Errorf("setting %s: %w", name, err)
		default:
			a.Settings++
		}
	}
	return j.restoreUsers(ctx, m, a)
}
