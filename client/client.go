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
	// DefaultTimeout exceeds the ten seconds for which a node retries a command during a leader election. A
	// shorter timeout would report an unknown outcome where the node would still reply.
	DefaultTimeout  = 15 * time.Second
	DefaultPoolSize = 10
)

// MaxAddrs is the maximum number of addresses. Dialing fails only after all have been tried.
const MaxAddrs = 512

// connLifetime is the maximum age of a connection. It bounds how long a client stays in another region after a
// failover.
const connLifetime = 5 * time.Minute

// anyPassword logs in a user that has no password. Given an empty one, go-redis would act as the user "default".
const anyPassword = "(none)"

var (
	// ErrConfig is returned for invalid configurations and options.
	ErrConfig = errors.New("client: invalid configuration")
	// ErrNotApplied is returned when the command was certainly not applied. It is safe to retry.
	ErrNotApplied = errors.New("client: not applied")
	// ErrUnknownOutcome is returned when the command may or may not have been applied, because the reply was
	// lost or the cluster does not know. Retry only idempotent commands.
	ErrUnknownOutcome = errors.New("client: outcome unknown")
)

// Config configures a [Client].
type Config struct {
	// URL names the cluster, by a URL or by the path of the client directory that "phonond init" writes:
	//
	//	redis://user:password@host:port,host:port/db
	//	rediss://host?ssl_ca_certs=ca.crt&ssl_certfile=client.crt&ssl_keyfile=client.key
	//	phonond-cluster/clients/client
	//
	// The other fields may supply what a URL omits, but one that disagrees with it is an error. They override a
	// directory.
	URL string

	// Regions lists the nodes of each region as host:port. Each client tries the nodes of a region in a random order.
	Regions map[string][]string
	// Region is the client's own region, one of Regions. Its nodes are tried first. Empty: no region is preferred.
	Region string
	// Addrs lists nodes without a region. They are tried in order, after those of Region. All clients with the
	// same list use its first node; use Regions to spread the load.
	Addrs []string

	// Username and Password, if the cluster requires them. An empty Username is the user "default".
	Username, Password string
	// TLS, if not nil, enables TLS. An empty ServerName defaults to the host of each address.
	TLS *tls.Config
	// DB is the database of the connections, 0 to 15. Default 0.
	DB int

	// DialTimeout limits connecting to one node, including an initial PING. Timeout limits trying all nodes.
	// Default [DefaultDialTimeout].
	DialTimeout time.Duration
	// Timeout limits the wait for one reply. A context deadline may shorten it. Default [DefaultTimeout].
	Timeout time.Duration
	// PoolSize is the maximum number of pooled connections, excluding those of each [Process]. Default
	// [DefaultPoolSize].
	PoolSize int
	// Protocol is the version of the Redis protocol, 2 or 3. Default 3, or 2 if the server does not support 3.
	Protocol int
	// ReadNear lets the nearest replica serve reads instead of the leader. Replies may be stale by up to the
	// nodes' max_staleness setting, and only the connection that sent a write is guaranteed to see it. Locks
	// and other [Process] operations are not affected.
	ReadNear bool
	// Dial opens connections, for example through a proxy. Default: TCP.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
}

// Client is a connection pool for a cluster. It is safe for concurrent use.
type Client struct {
	redis    *redis.Client
	options  redis.Options
	siblings *siblings // see [admin.Admin.In]
	dialer   *dialer
	timeout  time.Duration
	connPool connPool
	open     context.Context // cancelled by Close
	end      context.CancelFunc
	asleep   func() time.Duration // cumulative time the machine has been suspended

	maxBulk atomic.Int64 // the nodes' maximum argument size (resp.max_bulk); 0 if unknown
	// configForbidden is set once CONFIG GET was denied, because each further attempt would add to ACL LOG.
	configForbidden atomic.Bool
	window          window
}

// New returns a client, which connects on first use. Errors wrap [ErrConfig].
func New(cfg Config) (*Client, error) {
	if err := cfg.resolve(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	setDefault(&cfg.DialTimeout, DefaultDialTimeout)
	setDefault(&cfg.Timeout, DefaultTimeout)
	setDefault(&cfg.PoolSize, DefaultPoolSize)
	d, err := newDialer(cfg)
	if err != nil {
		return nil, err
	}

	var begin func(ctx context.Context, cn *redis.Conn) error
	if cfg.ReadNear {
		begin = func(ctx context.Context, cn *redis.Conn) error { return cn.ReadOnly(ctx).Err() }
	}
	open, end := context.WithCancel(context.Background())
	c := &Client{open: open, end: end, asleep: asleep, dialer: d, timeout: cfg.Timeout}
	c.siblings = &siblings{clients: map[int]*Client{cfg.DB: c}}
	c.connect(redis.Options{
		Addr:     d.addrs[0], // required by go-redis, but the dialer chooses the node
		Dialer:   d.dial,
		Username: cfg.Username,
		Password: cfg.Password,
		DB:       cfg.DB,
		Protocol: cfg.Protocol,

		OnConnect: begin,
		// A former Sentinel master does not close the connections of a library with this name.
		IdentitySuffix: "phonond",

		// go-redis would retry any command after a lost connection, so an INCRBY could count twice.
		MaxRetries: -1,
		// One attempt is enough, because the dialer itself tries every node.
		DialerRetries: 1,
		DialTimeout:   min(cfg.DialTimeout*time.Duration(len(d.addrs)), max(cfg.DialTimeout, cfg.Timeout)),

		ReadTimeout:           cfg.Timeout,
		ContextTimeoutEnabled: true,
		PoolSize:              cfg.PoolSize,
		ConnMaxLifetime:       connLifetime,
	})
	return c, nil
}

// connect creates the pool.
func (c *Client) connect(options redis.Options) {
	c.options = options // go-redis modifies its copy
	if options.Username != "" && options.Username != "default" && options.Password == "" {
		options.Password = anyPassword
	}
	options.MaintNotificationsConfig = &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}
	c.redis = redis.NewClient(&options)
}

// String names the nodes and the database. Without it, printing a client would show the password.
func (c *Client) String() string {
	return fmt.Sprintf("phonond %v, database %d", c.dialer.addrs, c.options.DB)
}

// Redis returns the underlying go-redis client. Its errors are those of go-redis: see [Classify].
func (c *Client) Redis() *redis.Client { return c.redis }

// Do sends a command without retrying and returns its reply. A nil reply yields the error [redis.Nil]. Other
// errors are server replies ([redis.Error]) or wrap [ErrNotApplied] or [ErrUnknownOutcome]. As in go-redis, Do
// honours the deadline of ctx but not its cancellation.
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

// Close closes all connections. Close each [Process] first; otherwise its session is lost, and the cluster
// releases what it holds only after the session TTL.
func (c *Client) Close() error {
	c.end()
	c.connPool.close()
	c.siblings.mu.Lock()
	defer c.siblings.mu.Unlock()
	for _, sibling := range c.siblings.clients {
		if sibling != c {
			sibling.redis.Close()
		}
	}
	return c.redis.Close()
}

// Classify wraps a go-redis error from phonond in [ErrNotApplied] or [ErrUnknownOutcome], according to whether
// the command may have been applied. It returns nil and ordinary error replies unchanged.
func Classify(err error) error {
	var reply redis.Error
	switch {
	case err == nil || errors.Is(err, redis.Nil):
		return err
	case failedBeforeSending(err):
		return fmt.Errorf("%w: %w", ErrNotApplied, err)
	case !errors.As(err, &reply) || redis.HasErrorPrefix(err, "TIMEOUT"):
		// Without a reply, the connection broke or timed out.
		return fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
	}
	for _, prefix := range []string{"CLUSTERDOWN", "TRYAGAIN", "LOADING", "READONLY", "MISCONF"} {
		if redis.HasErrorPrefix(err, prefix) {
			return fmt.Errorf("%w: %w", ErrNotApplied, err)
		}
	}
	return err
}

// failedBeforeSending reports whether err means that go-redis got no connection for the command.
func failedBeforeSending(err error) bool {
	var dial *DialError
	return errors.As(err, &dial) ||
		errors.Is(err, redis.ErrPoolTimeout) ||
		errors.Is(err, redis.ErrPoolExhausted) ||
		errors.Is(err, redis.ErrClosed)
}
