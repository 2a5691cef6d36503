package main

import (
	"cmp"
	"errors"
	"net"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
)

// redisFlags holds -h and -p, which name a node as in redis-cli.
type redisFlags struct{ host, port string }

func (r *redisFlags) flags(fs *pflag.FlagSet) {
	fs.FuncP("host", "h", "`HOST` of a node, as in redis-cli; instead of --addr", func(s string) error {
		if s == "" || s[0] == '-' {
			return errors.New("-h needs a host, as in redis-cli; for help, use --help")
		}
		r.host = s
		return nil
	})
	fs.FuncP("port", "p", "`PORT` of a node, as in redis-cli; instead of --addr", func(s string) error {
		if !isPort(s) {
			return errors.New("-p needs a port, as in redis-cli")
		}
		r.port = s
		return nil
	})
}

// applyRedisFlags makes -h and -p the address.
func (a *app) applyRedisFlags(fs *pflag.FlagSet) error {
	host := cmp.Or(a.redis.host, defaultHost)
	switch _, _, err := net.SplitHostPort(host); {
	case a.redis == redisFlags{}:
	case fs.Changed("addr"):
		return errors.New("use --addr HOST:PORT, or -h HOST and -p PORT, not both")
	case a.redis.port == "":
		a.addr = host
	case err == nil || strings.Contains(host, ","):
		return errors.New("with -p, -h takes one host without a port; --addr takes HOST:PORT,HOST:PORT")
	default:
		a.addr = net.JoinHostPort(strings.Trim(host, "[]"), a.redis.port)
	}
	return nil
}

func isPort(s string) bool {
	_, err := strconv.ParseUint(s, 10, 16)
	return err == nil
}
