package sim

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"phonond/cluster/test/clustertest"
	"phonond/scripts/lab/history/appendworkload"
	"phonond/scripts/lab/history/suite"
)

// The models of package history know only one database. So that they notice code that ignores the database, half of the
// seeds run them in another than 0, and an echo uses the same keys and owners in a third. Nothing that the echo does
// may show in their histories.

const (
	otherDatabase, echoDatabase = 4, 5 // the other workloads use 0 to 3
	echoID                      = firstOwnerID + ownerApplications
)

// suiteDatabase returns the database of package history's workloads.
func (r *run) suiteDatabase() int { return otherDatabase * suite.Rand(r.seed, "database").IntN(2) }

// in returns a dialer whose connections use a database.
func (dial dialer) in(db int) dialer {
	return func(node string) (*clustertest.Client, error) {
		conn, err := dial(node)
		if err != nil || db == 0 {
			return conn, err
		}
		conn.SetDeadline(time.Now().Add(dialTimeout))
		defer conn.SetDeadline(time.Time{})
		v, err := conn.Try("SELECT", strconv.Itoa(db))
		if err != nil || v.IsError() {
			conn.Close()
			return nil, cmp.Or(err, errors.New(v.Str))
		}
		return conn, nil
	}
}

// echoed lists writes whose effects must stay within their database.
var echoed = strings.Fields("SET DEL INCRBY LPUSH RPUSH XADD LOCK.ACQUIRE SEM.ACQUIRE REF.ACQUIRE AGG.ADD")

// offerEcho passes a client's command to the echo, unless that is busy or the command could block it. It
// omits the appends, whose checker takes an invalidation as proof of a write: as in Redis, tracking ignores the database.
func (r *run) offerEcho(args []string) {
	if len(args) > 1 && slices.Contains(echoed, args[0]) && !slices.Contains(args, "WAIT") && !strings.Contains(args[1], appendworkload.Prefix) {
		select {
		case r.echoes <- args:
		default:
		}
	}
}

// startEcho starts the client that repeats the others' commands in its own database and sessions.
func (r *run) startEcho(clients *sync.WaitGroup) {
	var session string
	r.startClient(clients, dialer(r.dial).in(echoDatabase), echoID, 1, 40, 0, true, func(_ string, conn suite.Conn) error {
		if session == "" {
			v, err := oneByOne(conn)("SESSION.OPEN", "20000")
			if err != nil || v.IsError() {
				time.Sleep(time.Second)
				return err
			}
			session = v.Str
		}
		var args []string
		select {
		case args = <-r.echoes:
		case <-r.clientsCtx.Done():
			return nil
		}
		if i := slices.Index(args, "SESSION"); i >= 0 {
			args = slices.Replace(slices.Clone(args), i+1, i+2, session)
		}
		commands := [][]string{args}
		if args[0] == "REF.ACQUIRE" { // leave a receipt before the other client merges
			commands = append(commands, []string{"REF.MERGE", args[1], args[2], "*", "echo", "SPLIT"})
		}
		replies, err := conn.Pipe(commands)
		if err == nil && strings.HasPrefix(replies[0].Str, "NOSESSION ") {
			session = ""
		}
		return err
	})
}
