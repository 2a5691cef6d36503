// Package client is the Go client of a phonond cluster. It prefers the nodes of its own region, and uses other nodes
// while those are down. Every error says whether the command may have been applied. The client never repeats a command
// that could take effect twice. It is built on go-redis, whose API is available by [Client.Redis].
//
// A [Process] holds locks ([Process.Lock]), permits of a [Semaphore], and [Reference] values. If the process dies or is
// cut off from the cluster, the cluster gives all of them to others. Their contexts end before that. Pass [Lock.Token]
// on to the storage that a lock protects: after the machine has been suspended, a client notices only a moment later
// that it has lost the lock.
//
// A [Cache] collects updates in many processes, and has each merged record written once.
//
// Use [errors.Is] to distinguish errors: the command was not applied ([ErrNotApplied]), it may have been applied
// ([ErrUnknownOutcome]), others hold the lock ([ErrNotAcquired]), the lock or the session is lost ([ErrLost],
// [ErrSessionLost]). A call that waits returns the error of its context when that ends.
package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
)

// Defaults of Config.
const (
	DefaultDialTimeout = 2 * time.Second
	// DefaultTimeout is longer than the ten seconds for which a node keeps a command while its group elects a leader.
	// With a shorter time the client would report an unknown outcome where the node still replies.
	DefaultTimeout  = 15 * time.Second
	DefaultPoolSize = 10
)

// MaxAddrs is the greatest number of addresses. A connection fails only after all of them were tried.
const MaxAddrs = 512

// connLifetime is the longest time that a connection is used. A client that uses another region because its own was down
// returns after this time at the latest.
const connLifetime = 5 * time.Minute

var (
	// ErrConfig is returned for invalid configurations and options.
	ErrConfig = errors.New("client: invalid configuration")
	// ErrNotApplied is returned when the command was certainly not applied. It may be sent again.
	ErrNotApplied = errors.New("client: not applied")
	// ErrUnknownOutcome is returned when the command may have been applied or not, because the reply was lost or the
	// cluster does not know the outcome. Send the command again only if it may take effect twice.
	ErrUnknownOutcome = errors.New("client: outcome unknown")
)

// Config says how to connect to the cluster.
type Config struct {
	// Regions lists the nodes of each region as host:port. Each client tries the nodes of a region in a random order.
	Regions map[string][]string
	// Region is the client's own region, one of Regions. Its nodes are tried first. Empty: no region is preferred.
	Region string
	// Addrs lists nodes without a region. They are tried in this order, after the nodes of Region. Clients with the
	// same list all use its first node; list the nodes in Regions to spread the clients.
	Addrs []string

	// Username and Password, if the cluster requires them. An empty Username is the user "default".
	Username, Password string
	// TLS, if the nodes use it. An empty ServerName stands for the host of each address.
	TLS *tls.Config
	// DB is the database of the connections, 0 to 15. Default 0.
	DB int

	// DialTimeout is the longest time for connecting to one node and getting its reply to a PING. For all nodes
	// together the limit is Timeout. Default [DefaultDialTimeout].
	DialTimeout time.Duration
	// Timeout is the longest time for the reply to one command. A context may set a shorter time. Default
	// [DefaultTimeout].
	Timeout time.Duration
	// PoolSize is the greatest number of connections, without those of each [Process]. Default [DefaultPoolSize].
	PoolSize int
	// Protocol is the version of the Redis protocol, 2 or 3. Default 3, or 2 if the server does not support 3.
	Protocol int
	// ReadNear lets the nearest replica answer reads, and not only the leader in the key's region. Replies may be as old as the setting
	// max_staleness of the nodes. Only the connection that has sent a write is sure to see it: others may lag behind. Locks and
	// everything else of a [Process] are not affected.
	ReadNear bool
	// Dial opens connections, for example through a proxy. Default: TCP.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
}

// Client is a pool of connections to a cluster. It is safe for use by many
// goroutines.
type Client struct {
	redis    *redis.Client
	dialer   *dialer
	timeout  time.Duration
	connPool connPool
	open     context.Context // ends with Close
	end      context.CancelFunc
	asleep   func() time.Duration // total time that the machine has been suspended, since some fixed moment

	hasMerge atomic.Bool  // the cluster is known to have REF.MERGE
	maxBulk  atomic.Int64 // the nodes' limit for an argument, 0 if it is not known
	window   window
}

// New makes a client. It connects when the first command is sent. Errors wrap
// ErrConfig.
func New(cfg Config) (*Client, error) {
	if cfg.DialTimeout <= 0 {
		cfg.DialTimeout = DefaultDialTimeout
	}
	if cfg.Timeout <= 0 {
		cfg.Timeout = DefaultTimeout
	}
	if cfg.PoolSize <= 0 {
		cfg.PoolSize = DefaultPoolSize
	}
	d, err := newDialer(cfg)
	if err != nil {
		return nil, err
	}
	var begin func(ctx context.Context, cn *redis.Conn) error
	if cfg.ReadNear {
		begin = func(ctx context.Context, cn *redis.Conn) error { return cn.ReadOnly(ctx).Err() }
	}
	open, end := context.WithCancel(context.Background())
	return &Client{open: open, end: end, asleep: asleep, dialer: d, timeout: cfg.Timeout, redis: redis.NewClient(&redis.Options{
		Addr:     d.addrs[0], // go-redis needs an address, but the dialler chooses the node
		Dialer:   d.dial,
		Username: cfg.Username,
		Password: cfg.Password,
		DB:       cfg.DB,
		Protocol: cfg.Protocol,

		OnConnect: begin,

		// With retries go-redis would repeat any command after a lost connection, and an INCRBY could count twice.
		MaxRetries: -1,
		// The dialler has tried every node already.
		DialerRetries: 1,
		DialTimeout:   min(cfg.DialTimeout*time.Duration(len(d.addrs)), max(cfg.DialTimeout, cfg.Timeout)),

		ReadTimeout:           cfg.Timeout,
		ContextTimeoutEnabled: true,
		PoolSize:              cfg.PoolSize,
		ConnMaxLifetime:       connLifetime,

		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	})}, nil
}

// Redis returns the underlying go-redis client. Its errors are those of go-redis: see [Classify].
func (c *Client) Redis() *redis.Client { return c.redis }

// Do sends one command once, and returns its reply. For a nil reply it returns the error [redis.Nil]. Other errors are
// replies of the server ([redis.Error]), or wrap ErrNotApplied or ErrUnknownOutcome. Do ends at the deadline of ctx,
// but not when ctx is cancelled, as in go-redis.
func (c *Client) Do(ctx context.Context, args ...any) (any, error) {
	if ctx.Err() != nil {
		return nil, notSent(ctx)
	}
	v, err := c.redis.Do(ctx, args...).Result()
	if at, ok := ctx.Deadline(); ok && errors.Is(err, os.ErrDeadlineExceeded) && !time.Now().Before(at) {
		err = fmt.Errorf("%w: %w", context.DeadlineExceeded, err) // go-redis reports only that the connection timed out
	}
	return v, Classify(err)
}

// Close closes all connections. Close each [Process] before: otherwise its session is lost, and the cluster releases
// what it holds only after the session's TTL.
func (c *Client) Close() error {
	c.end()
	c.connPool.close()
	return c.redis.Close()
}

// Classify wraps an error that a Redis client got from phonond in ErrNotApplied or ErrUnknownOutcome, so that the
// caller knows whether the command may have been applied. It returns nil and other replies of the server unchanged.
func Classify(err error) error {
	var dial *DialError
	var reply redis.Error
	switch {
	case err == nil || errors.Is(err, redis.Nil):
		return err
	case errors.As(err, &dial) || errors.Is(err, redis.ErrPoolTimeout) || errors.Is(err, redis.ErrPoolExhausted) || errors.Is(err, redis.ErrClosed):
		return fmt.Errorf("%w: %w", ErrNotApplied, err)
	case !errors.As(err, &reply): // the connection broke, or the time was over
		return fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
	case redis.HasErrorPrefix(err, "TIMEOUT"):
		return fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
	}
	for _, prefix := range []string{"CLUSTERDOWN", "TRYAGAIN", "LOADING", "READONLY", "MISCONF"} {
		if redis.HasErrorPrefix(err, prefix) {
			return fmt.Errorf("%w: %w", ErrNotApplied, err)
		}
	}
	return err
}
