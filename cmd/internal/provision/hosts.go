package provision

import (
	"errors"
	"fmt"
	"net"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"phonond/cluster/config"
	"phonond/cluster/shared/input"
	"phonond/cluster/shared/pki"
)

// clientPort is the default RESP port.
const clientPort = 6379

// parseNodes parses an argument of init: a dict, REGION=HOST,HOST;REGION=HOST, REGION/NODE=HOST,HOST, or the
// name of a file that contains a dict. Only the third form sets a node id.
func parseNodes(arg string) ([]node, error) {
	switch {
	case strings.Contains(arg, "{"):
		return parseDict("the argument, line ", arg)
	case !strings.Contains(arg, "="):
		data, err := os.ReadFile(arg)
		if err != nil {
			return nil, fmt.Errorf("%q is neither REGION=HOST,HOST nor a file with a dict: %w", arg, err)
		}
		return parseDict(arg+":", string(input.Text(data)))
	}

	var nodes []node
	for part := range strings.SplitSeq(strings.TrimRight(arg, "; "), ";") {
		name, list, _ := strings.Cut(part, "=")
		region, id, named := strings.Cut(strings.TrimSpace(name), "/")
		hosts := splitList(list)
		if len(hosts) == 0 || named && !pki.ValidName(id) {
			return nil, fmt.Errorf("%q is not REGION=HOST,HOST or REGION/NODE=HOST", part)
		}
		for i, host := range hosts {
			n, err := nodeAt(region, host)
			switch {
			case err != nil:
				return nil, err
			case named && i > 0: // in REGION/NODE=HOST,HOST, all hosts are names of the same node
				last := &nodes[len(nodes)-1]
				last.Hosts = append(last.Hosts, n.Hosts...)
			default:
				n.ID = id
				nodes = append(nodes, n)
			}
		}
	}
	return nodes, nil
}

var hostName = regexp.MustCompile(`^[a-z0-9_][a-z0-9_-]{0,62}(\.[a-z0-9_][a-z0-9_-]{0,62})*$`)

// nodeAt returns the node at HOST or HOST:PORT, without an id.
func nodeAt(region, address string) (node, error) {
	n := node{Region: region}
	if err := config.CheckRegion(region); err != nil {
		return n, err
	}
	if strings.ContainsAny(address, "/@") { // do not echo it: a URL may contain a password
		return n, fmt.Errorf("region %s has a URL: want HOST or HOST:PORT", region)
	}

	address = strings.TrimSpace(address)
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		host, port = strings.Trim(address, "[]"), strconv.Itoa(clientPort)
	}
	n.Port, err = strconv.Atoi(port)
	if err != nil || n.Port < 1 || n.Port > 65535 {
		return n, fmt.Errorf("%q: the port must be from 1 to 65535", address)
	}
	if n.Port == clientPort {
		n.Port = 0
	}

	host = canonicalHost(host)
	validName := hostName.MatchString(host) && strings.Trim(host, "0123456789.") != ""
	if net.ParseIP(host) == nil && !validName {
		return n, fmt.Errorf("%q is not a valid host name or IP address", address)
	}
	n.Hosts = []string{host}
	return n, nil
}

// token matches one JSON or Python token: a comment, string, word or other character.
var token = regexp.MustCompile(`#.*|[ur]?"[^"\n]*"|[ur]?'[^'\n]*'|\w+|\S`)

// dictParser reads {"region": ["host", ...], ...}.
type dictParser struct {
	tokens []string
	lines  []int // line number of each token
	next   int
}

// parseDict parses the JSON or Python dict in text, ignoring surrounding code such as phonon.configure(...).
// Errors are prefixed with where and the line number.
func parseDict(where, text string) ([]node, error) {
	var p dictParser
	for i, line := range strings.Split(text, "\n") {
		for _, t := range token.FindAllString(line, -1) {
			if t[0] != '#' {
				p.tokens = append(p.tokens, t)
				p.lines = append(p.lines, i+1)
			}
		}
	}

	p.next = slices.Index(p.tokens, "{") + 1
	if p.next == 0 {
		return nil, fmt.Errorf(`%s1: expected a dict such as {"us-east-1": ["host1", "host2"]}`, where)
	}
	nodes, err := p.regions()
	if more := slices.Index(p.tokens[p.next:], "{"); err == nil && more >= 0 {
		p.next += more
		err = errors.New("a second dict: the input must contain only the dict of regions and hosts")
	}
	if err != nil {
		return nil, fmt.Errorf("%s%d: %w", where, p.lines[min(p.next, len(p.lines)-1)], err)
	}
	return nodes, nil
}

// take consumes the next token if it is one of tokens, and reports whether it did.
func (p *dictParser) take(tokens ...string) bool {
	found := p.next < len(p.tokens) && slices.Contains(tokens, p.tokens[p.next])
	if found {
		p.next++
	}
	return found
}

// peekString returns the value of the next token if it is a string.
func (p *dictParser) peekString() (string, bool) {
	if p.next == len(p.tokens) {
		return "", false
	}
	t := strings.TrimLeft(p.tokens[p.next], "ur")
	if len(t) < 2 || t[0] != '"' && t[0] != '\'' {
		return "", false
	}
	return t[1 : len(t)-1], true
}

// items calls item for each string in a comma-separated list, then consumes the closing bracket. item must
// consume the string.
func (p *dictParser) items(what, closing string, item func(string) error) error {
	for first := true; first || !p.take(closing); first = false {
		s, ok := p.peekString()
		if !ok {
			return fmt.Errorf("expected %s in straight quotes", what)
		}
		if err := item(s); err != nil {
			return err
		}
		if p.take(closing) {
			break
		}
		if !p.take(",") {
			return fmt.Errorf("expected a comma or %s", closing)
		}
	}
	return nil
}

func (p *dictParser) regions() (nodes []node, err error) {
	err = p.items("the name of a region", "}", func(region string) error {
		if slices.ContainsFunc(nodes, func(n node) bool { return n.Region == region }) {
			return fmt.Errorf("region %s is listed twice", region)
		}
		if err := config.CheckRegion(region); err != nil {
			return err
		}
		p.next++
		if !p.take(":") || !p.take("[", "(") {
			return fmt.Errorf("expected a colon and the list of the hosts of %s", region)
		}
		closing := map[string]string{"[": "]", "(": ")"}[p.tokens[p.next-1]]
		return p.items("a host", closing, func(host string) error {
			n, err := nodeAt(region, host)
			if err == nil {
				nodes = append(nodes, n)
				p.next++
			}
			return err
		})
	})
	return nodes, err
}
