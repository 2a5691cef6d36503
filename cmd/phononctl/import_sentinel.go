package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"phonond/cluster/config/input"
	"phonond/cmd/phononctl/transfer"
	"phonond/redisproto/externalredis"
)

// sentinelPassword is the environment variable for a Sentinel whose password is not that of its master.
const sentinelPassword = "PHONONCTL_SENTINEL_PASSWORD"

func isAuthError(err error) bool {
	return redis.HasErrorPrefix(err, "NOAUTH") || redis.HasErrorPrefix(err, "WRONGPASS")
}

// resolve returns the server that has the keys: r itself, or its master if r is a Sentinel.
func (r redisAddress) resolve(ctx context.Context, say func(string)) (transfer.Server, error) {
	sentinel, err := r.dialSentinel(ctx)
	switch late, ok := errors.AsType[net.Error](err); {
	case ok && late.Timeout():
		return transfer.Server{}, fmt.Errorf("%s %w", r.Addr, transfer.ErrTimeout)
	case isAuthError(err):
		return transfer.Server{}, fmt.Errorf("%s: %w (if it is a Sentinel with its own password, set %s)", r.Addr, err, sentinelPassword)
	case err != nil:
		return transfer.Server{}, fmt.Errorf("%s: %w", r.Addr, err)
	case sentinel != nil:
		defer sentinel.Close()
		name, addr, err := findMaster(ctx, sentinel, r.master)
		if err != nil {
			return transfer.Server{}, fmt.Errorf("the Sentinel %s: %w", r.Addr, err)
		}
		say(fmt.Sprintf("%s is a Sentinel. Its master %q is %s.", r.Addr, name, addr))
		if r.Addr = addr; r.TLSConfig != nil {
			r.TLSConfig = r.TLSConfig.Clone()
			r.TLSConfig.ServerName, _, _ = net.SplitHostPort(addr)
		}
	case r.master != "":
		return transfer.Server{}, fmt.Errorf("%s is not a Sentinel: remove master_name from the URL", r.Addr)
	}
	return transfer.Server{Name: r.Addr, Open: r.Open}, nil
}

// dialSentinel returns a client if the server is a Sentinel, and nil if not. It tries the Sentinel's own credentials,
// then the master's, then none, which is how most Sentinels run.
func (r redisAddress) dialSentinel(ctx context.Context) (_ *redis.Client, first error) {
	type login struct{ user, password string }
	logins := []login{{r.Username, r.Password}, {}}
	if password := input.Getenv(sentinelPassword); password != "" {
		logins = slices.Insert(logins, 0, login{r.sentinelUser, password})
	}
	for _, l := range slices.Compact(logins) {
		r.Username, r.Password = l.user, l.password
		c := r.Open(0, nil)
		text, err := c.Info(ctx, "server").Result()
		if info := externalredis.Info(text); info["redis_mode"] == "sentinel" || info["server_mode"] == "sentinel" {
			return c, nil
		}
		if c.Close(); !externalredis.IsReply(err) {
			return nil, err
		}
		if first == nil {
			first = err
		}
	}
	return nil, first
}

// findMaster returns the master with the wanted name, or the only master if wanted is empty.
func findMaster(ctx context.Context, sentinel *redis.Client, wanted string) (name, addr string, err error) {
	masters := redis.NewMapStringStringSliceCmd(ctx, "sentinel", "masters")
	if err := sentinel.Process(ctx, masters); err != nil {
		return "", "", err
	}
	var names []string
	for _, m := range masters.Val() {
		switch {
		case m["name"] != wanted && (wanted != "" || len(masters.Val()) > 1):
			names = append(names, m["name"])
		case strings.Contains(m["flags"], "failover_in_progress"): // the address is still that of the old master
			return "", "", fmt.Errorf("a failover of %q is in progress: try again when it has finished", m["name"])
		default:
			return m["name"], net.JoinHostPort(m["ip"], m["port"]), nil
		}
	}
	if slices.Sort(names); len(names) == 0 {
		return "", "", errors.New("it monitors no master")
	}
	return "", "", fmt.Errorf("it monitors %q: choose one with ?master_name=NAME in the URL", names)
}
