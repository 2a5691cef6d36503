package main

import (
	"context"
	"encoding/hex"
	"flag"
	"fmt"
	"strings"
	"time"

	"phonond/client"
)

var stores = flag.Bool("stores", false, "a meter stores")

func init() {
	roles["read"] = read
	roles["meter"] = meter
}

// respond answers each line of the standard input with a line.
func respond(answer func(words []string) (string, error)) {
	for words := range input {
		reply, err := answer(words)
		if err != nil {
			reply = fmt.Sprintf("error %q", err)
		}
		fmt.Println(reply)
	}
}

// read answers a key with its sums.
func read(ctx context.Context, c *client.Client) {
	totals := openAggregator(ctx, c, client.AggregatorOptions[string, sums]{Table: "totals", Key: []string{"key"}, NoStore: true})
	respond(func(words []string) (string, error) {
		total, _, err := totals.Get(ctx, words[0])
		return fmt.Sprint(total.N, total.Total), err
	})
	check(totals.Close(ctx))
}

type customerHour struct {
	Customer [16]byte  `aggregate:"customer"`
	Hour     time.Time `aggregate:"hour"`
}

type usage struct {
	Calls int64          `aggregate:"calls,sum"`
	Cost  client.Decimal `aggregate:"cost,sum"`
	Seen  time.Time      `aggregate:"seen,max"`
}

const timeLayout = "2006-01-02T15:04:05.000000-07:00"

func parseTime(text string) time.Time {
	at, err := time.Parse(timeLayout, text)
	check(err)
	return at
}

// meter answers a customer and an hour with their usage. If a cost and a time follow, it adds and flushes a call instead.
func meter(ctx context.Context, c *client.Client) {
	meters := openAggregator(ctx, c, client.AggregatorOptions[customerHour, usage]{Table: "meters", NoStore: !*stores})
	respond(func(words []string) (string, error) {
		customer, err := hex.DecodeString(strings.ReplaceAll(words[0], "-", ""))
		check(err)
		key := customerHour{[16]byte(customer), parseTime(words[1])}
		if len(words) == 2 {
			u, _, err := meters.Get(ctx, key)
			return fmt.Sprint(u.Calls, " ", u.Cost, " ", u.Seen.Format(timeLayout)), err
		}
		cost, err := client.ParseDecimal(words[2])
		check(err)
		check(meters.Add(ctx, key, usage{1, cost, parseTime(words[3])}))
		return "flushed", meters.Flush(ctx)
	})
	check(meters.Close(ctx))
}
