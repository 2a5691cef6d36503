// Command tables lets the Python package's tests of tables run the Go client on the same cases: see
// client/python/tests/workers.py. It answers each line of JSON with one.
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"slices"
	"sync"
	"time"
	_ "unsafe" // for go:linkname

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"

	"phonond/client"
)

//go:linkname probeDelay phonond/client.probeDelay
var probeDelay time.Duration

// request asks for the totals of keys. Without any, the worker stores the aggregator's pending rows.
type request struct {
	Driver, Source, Name string
	Kind                 string // the Python type of the first part of a key
	Keys                 json.RawMessage
}

type key[P comparable] struct {
	K     P     `aggregate:"k"`
	Month int64 `aggregate:"month"`
}

type usage struct {
	N    int64      `aggregate:"n,sum" json:"n"`
	X    float64    `aggregate:"x,sum" json:"x"`
	Seen *time.Time `aggregate:"seen,max" json:"seen"`
	Who  *string    `aggregate:"who,last" json:"who"`
}

var servers = map[string]func(*client.Client, request) []any{
	"str":      serve[string],
	"bytes":    serve[client.Bytes],
	"int":      serve[int64],
	"UUID":     serve[[16]byte],
	"date":     serve[client.Date],
	"datetime": serve[time.Time],
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	probeDelay = 0
	c, err := client.New(client.Config{Addrs: os.Args[1:], DB: 1})
	check(err)
	for in := json.NewDecoder(os.Stdin); in.More(); {
		var r request
		check(in.Decode(&r))
		check(json.NewEncoder(os.Stdout).Encode(servers[r.Kind](c, r)))
	}
}

// serve returns the total, nil or an error's text for each key, or else the texts of the errors of storing.
func serve[P comparable](c *client.Client, r request) []any {
	ctx := context.Background()
	var keys []key[P]
	check(json.Unmarshal(r.Keys, &keys))
	db, err := sql.Open(r.Driver, r.Source)
	check(err)
	defer db.Close()

	var mu sync.Mutex
	results := []any{}
	add := func(result any) {
		mu.Lock()
		defer mu.Unlock()
		results = append(results, result)
	}
	a, err := client.NewAggregator(ctx, c, r.Name, client.AggregatorOptions[key[P], usage]{
		DB: db, Table: "t", NoStore: len(keys) > 0, Every: time.Hour, OnError: func(err error) { add(err.Error()) },
	})
	check(err)
	for _, k := range keys {
		switch total, found, err := a.Get(ctx, k); {
		case err != nil:
			add(err.Error())
		case found:
			add(total)
		default:
			add(nil)
		}
	}
	if err := a.Close(ctx); err != nil {
		add(fmt.Sprint("close: ", err))
	}
	mu.Lock()
	defer mu.Unlock()
	return slices.Clone(results)
}
