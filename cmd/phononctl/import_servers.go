package main

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"phonond/client"
	"phonond/cluster/config/input"
	"phonond/cmd/phononctl/transfer"
	"phonond/redisproto/upstream"
)

// clusterServer returns the cluster as a transfer endpoint.
func clusterServer(ctx context.Context, a *app, workers int) (s transfer.Server, err error) {
	asked, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	status, err := a.client.Admin().Status(asked)
	if err != nil {
		return s, err
	}
	cfg, err := a.config()
	if err != nil {
		return s, err
	}
	cfg.PoolSize, cfg.Protocol = workers+1, 2 // one connection scans the keys
	open := func(db int) *client.Client {
		cfg := cfg
		cfg.DB = db
		c, err := client.New(cfg)
		if err != nil {
			panic(err) // impossible: a client with this configuration exists already
		}
		return c
	}
	return transfer.Server{
		Name: "cluster " + status.Cluster, ID: status.ClusterID,
		Open: func(db int, _ transfer.ConnectHook) *redis.Client { return open(db).Redis() },
	}, nil
}

// redisDial is the dial timeout for a Redis.
const redisDial = 5 * time.Second

// redisServer returns the transfer endpoint and the database named by a Redis URL. Errors omit the URL, which
// may contain a password.
func redisServer(address string, workers int, dial dialFunc) (s transfer.Server, db string, err error) {
	u, err := url.Parse(address)
	if err != nil || u.Hostname() == "" || u.Scheme != "redis" && u.Scheme != "rediss" || u.Fragment != "" {
		return s, "", errors.New("name the Redis as redis://HOST:PORT, or rediss://HOST:PORT for TLS; percent-encode special characters in a password, such as / (%2F) and # (%23)")
	}
	parameters, err := url.ParseQuery(u.RawQuery) // u.Query() would silently drop malformed parameters
	db = cmp.Or(strings.Trim(u.Path, "/"), parameters.Get("db"))
	for name, values := range parameters {
		if !slices.Contains([]string{"db", "client_name", "skip_verify"}, name) || len(values) > 1 || values[0] == "" || name == "db" && values[0] != db {
			err = errors.New(name)
		}
	}
	if err != nil {
		return s, "", errors.New("the URL of the Redis may have one database, and the parameters db, client_name and skip_verify, each once and with a value")
	}
	parameters.Del("db")
	u.Path, u.RawQuery = "", parameters.Encode()
	o, err := redis.ParseURL(u.String())
	if err != nil {
		return s, "", errors.New("the Redis URL has a parameter with an invalid value")
	}
	if o.Password == "" {
		o.Password = input.Getenv(redisPassword)
	}
	o.Protocol, o.MaxRetries, o.PoolSize = 2, -1, workers+1
	o.ReadTimeout, o.ContextTimeoutEnabled = client.DefaultTimeout, true
	o.MaintNotificationsConfig = &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}
	host, port, _ := net.SplitHostPort(o.Addr)
	return transfer.Server{Name: net.JoinHostPort(host, port), Open: func(db int, greet transfer.ConnectHook) *redis.Client {
		o := *o
		o.DB, o.OnConnect, o.DialTimeout = db, greet, redisDial
		if o.Dialer = dial; dial == nil {
			o.Dialer = redis.NewDialer(&o)
		}
		o.Dialer = upstream.WithCloseReason(o.Dialer)
		return redis.NewClient(&o)
	}}, db, nil
}
