// Command counter counts the pages that its input lists, one per line. See ../README.md.
package main

import (
	"bufio"
	"context"
	"database/sql"
	"io"
	"os"
	"strings"

	_ "github.com/jackc/pgx/v5/stdlib"

	"phonond/client"
)

type views struct {
	N int64 `aggregate:"n,sum"`
}

func main() {
	ctx, in := context.Background(), bufio.NewReader(os.Stdin)
	c := must(client.New(client.Config{Addrs: []string{os.Getenv("NODES")}}))
	db := must(sql.Open("pgx", os.Getenv("DSN")))
	options := client.AggregatorOptions[string, views]{DB: db, Table: "views", Key: []string{"page"}}
	counter := must(client.NewAggregator(ctx, c, "views", options))
	for number := int64(0); ; number++ {
		line, err := in.ReadString('\n')
		if err == io.EOF {
			break // a line without its end is still being written, so the next run counts it
		}
		page := strings.TrimSpace(must(line, err))
		must(0, counter.AddFrom(ctx, "access.log", client.Offset(number), page, views{N: 1}))
	}
	must(0, counter.Close(ctx))
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
