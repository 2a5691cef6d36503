// Command worker is the Go application of all workloads, and worker.py the Python one. The flag -role selects what it
// does. Each workload documents its role's protocol.
//
// This file and merging.go also build without the others, with the client of any release since 0.7.0. So they use only
// that release's API, and each file registers its own roles.
package main

import (
	"bufio"
	"context"
	"flag"
	"log"
	"os"
	"strings"
	"time"

	"phonond/client"
)

var (
	role     = flag.String("role", "", "merging, storing, aggregating, read, meter, counting or recording")
	addr     = flag.String("addr", "", "nodes, separated by commas")
	redisDB  = flag.Int("db", 0, "the number of the cluster's database")
	name     = flag.String("name", "", "the aggregator, or the collection of the records")
	database = flag.String("database", "", "the URL of PostgreSQL, mysql:SOCKET/NAME or sqlite:PATH")
	ttl      = flag.Float64("ttl", 10, "the TTL of a cache's session, in seconds")
	soft     = flag.Float64("soft", 3600, "the soft expiry, in seconds")
	hard     = flag.Float64("hard", 3600, "the hard expiry, in seconds")
)

var roles = map[string]func(context.Context, *client.Client){}

func main() {
	flag.Parse()
	run, ok := roles[*role]
	if !ok {
		log.Fatalf("unknown role %q: see -help", *role)
	}
	c, err := client.New(client.Config{Addrs: strings.Split(*addr, ","), DB: *redisDB})
	check(err)
	run(context.Background(), c)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

// input yields the words of each line of the standard input. A line may be too long for a [bufio.Scanner].
func input(yield func(words []string) bool) {
	for in := bufio.NewReader(os.Stdin); ; {
		line, err := in.ReadString('\n')
		if err != nil || !yield(strings.Fields(line)) {
			return
		}
	}
}

const retryEvery = 50 * time.Millisecond

// retry calls f until it succeeds. It returns false if ctx ends first.
func retry(ctx context.Context, f func() error) bool {
	for ; ctx.Err() == nil; time.Sleep(retryEvery) {
		err := f()
		if err == nil {
			return true
		}
		log.Print(err)
	}
	return false
}

// openCache opens a session with an empty cache. It completes the options from the flags.
func openCache[T any](c *client.Client, u client.Update[T], o client.CacheOptions) (*client.Process, *client.Cache[T]) {
	ctx := context.Background() // an interrupted worker needs a session too, for its last flush
	var process *client.Process
	retry(ctx, func() (err error) {
		process, err = c.OpenProcess(ctx, client.ProcessOptions{TTL: seconds(*ttl)})
		return err
	})
	o.Prefix = *name + "."
	o.Soft = seconds(*soft)
	o.Hard = seconds(*hard)
	cache, err := client.NewCache(process, u, o)
	check(err)
	return process, cache
}
