package main

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"phonond/cluster/shared/cli"
)

// The connection flags of redis-cli. cobra never sees them, because -h is also its flag for help.
var (
	hostFlag     = &pflag.Flag{Name: "h"}
	portFlag     = &pflag.Flag{Name: "p"}
	passwordFlag = &pflag.Flag{Name: "a"}
)

var redisFlags = cli.Section{
	Title: "As in redis-cli",
	Items: []cli.Item{
		{Term: "-h HOST, -p PORT", Text: "same as --addr HOST:PORT"},
		{Term: "-a PASSWORD", Text: "same as --password"},
	},
}

// redisFlag returns the flag of redis-cli with the given letter, or nil.
func redisFlag(letter string) *pflag.Flag {
	return map[string]*pflag.Flag{"h": hostFlag, "p": portFlag, "a": passwordFlag}[letter]
}

// translateRedisFlags replaces -h and -p with --addr, and -a with --password.
func translateRedisFlags(c *cobra.Command, given []givenFlag) (translated []givenFlag, err error) {
	host := defaultHost
	port := ""
	found := false
	for _, g := range given {
		switch g.Flag {
		case hostFlag:
			host = g.value
			found = true
			if host == "" || host[0] == '-' {
				return nil, errors.New("-h needs a host, as in redis-cli; for help, use --help")
			}
			if !c.HasParent() {
				return nil, fmt.Errorf("missing command: as in redis-cli, -h %s names a host", host)
			}
		case portFlag:
			port = g.value
			found = true
			if !isPort(port) {
				return nil, fmt.Errorf("-p %s: want a port, as in redis-cli", port)
			}
		case passwordFlag:
			translated = append(translated, givenFlag{Flag: c.Flag("password"), value: g.value})
		default:
			translated = append(translated, g)
		}
	}
	if !found {
		return translated, nil
	}

	if slices.ContainsFunc(given, func(g givenFlag) bool { return g.Name == "addr" }) {
		return nil, errors.New("use --addr HOST:PORT, or -h HOST and -p PORT, not both")
	}
	if port != "" {
		if _, _, err := net.SplitHostPort(host); err == nil || strings.Contains(host, ",") {
			return nil, errors.New("with -p, -h takes one host without a port; --addr takes HOST:PORT,HOST:PORT")
		}
		host = net.JoinHostPort(strings.Trim(host, "[]"), port)
	}
	return append(translated, givenFlag{Flag: c.Flag("addr"), value: host}), nil
}

func isPort(s string) bool {
	_, err := strconv.ParseUint(s, 10, 16)
	return err == nil
}
