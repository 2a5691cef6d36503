// Package client provides distributed locks, leader elections, counted references and aggregators, backed by a phonond
// cluster. It fails over between nodes, and retries only idempotent commands.
//
// # Connecting
//
// A [Client] is a connection pool. A program needs one, and closes it on exit:
//
//	c, err := client.New(client.Config{URL: url})
//
// The URL has one of these forms, and selects database 0 unless it names another:
//
//   - redis://localhost:6379, as for "phonond dev"
//   - rediss://user:password@host1:6379,host2:6379/0?ssl_ca_certs=ca.crt, with TLS
//   - ./phonond-cluster/clients/client, the directory of "phonond init" with addresses, credentials and certificates
//
// # Locks
//
// A [Process] is a session, which holds locks, [Semaphore] permits and references until [Process.Close]. If the program
// dies or is partitioned from the cluster, the cluster releases all of them; their contexts are cancelled first. After
// an outage, the process goes on in a new session.
//
//	p, err := c.OpenProcess(ctx, client.ProcessOptions{Name: "worker-1"})
//
// [Process.WithLock] waits for a lock, and holds it while a function runs. A program that resumes from suspension takes
// a moment to notice that its lock is lost, so have the storage check the fencing token, [Lock.Token]:
//
//	err = p.WithLock(ctx, "account.7.lock", func(ctx context.Context, l *client.Lock) error {
//		const update = "UPDATE account SET balance = 100, fence = $1 WHERE id = 7 AND fence <= $1 RETURNING id"
//		var id int
//		return db.QueryRowContext(ctx, update, int64(l.Token())).Scan(&id) // sql.ErrNoRows if the token is stale
//	})
//
// # Elections
//
// Each candidate campaigns with a value, such as its address. The function lead runs while this process leads, and must
// return when its context is cancelled. The process then campaigns again, also after an outage:
//
//	election := p.Election("scheduler.leader", "10.0.0.7:8080")
//	err = election.Campaign(ctx, lead)
//
// [Election.Leader] returns the leader's value, and [Election.Observe] follows it.
//
// # References
//
// Processes that work on the same resource each hold a [Reference], from [Process.Reference]. The one that releases the
// last reference stores the result. A [Cache], from [NewCache], builds on that: it merges the updates of all processes
// with your function, and has each merged record stored once.
//
// # Aggregators
//
// For sums, extremes and last values, an [Aggregator] turns the events of many processes into few database writes, and
// counts each event once. Create a table in PostgreSQL, MySQL or SQLite:
//
//	CREATE TABLE views (page VARCHAR(200) PRIMARY KEY, n BIGINT NOT NULL)
//
// Each process creates the aggregator once, adds its events, and closes it on exit:
//
//	type views struct {
//		N int64 `aggregate:"n,sum"` // the column and its operator
//	}
//	counter, err := client.NewAggregator(ctx, c, "views", client.AggregatorOptions[string, views]{
//		DB:    db, // a *sql.DB
//		Table: "views",
//		Key:   []string{"page"},
//	})
//	if err != nil {
//		return err
//	}
//	err = counter.Add(ctx, "/home", views{N: 1})
//	return errors.Join(err, counter.Close(ctx))
//
// [Aggregator.Get] returns a key's live total. With [Aggregator.AddFrom], input that is read again after a crash counts
// only once.
//
// # Errors
//
// Use [errors.Is] to tell errors apart: the command was not applied ([ErrNotApplied]), it may have been applied
// ([ErrUnknownOutcome]), the lock is held by others ([ErrNotAcquired]), or the lock or session is lost
// ([ErrLost], [ErrSessionLost]). A blocking call returns its context's error when the context is done.
//
// # Redis commands and administration
//
// [Client.Do] sends any command, and [Client.Redis] has the API of go-redis. [Client.Admin] inspects and operates the
// cluster: see package [admin].
package client
