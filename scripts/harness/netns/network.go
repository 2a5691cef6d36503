// Package netns runs the nodes of a cluster in network namespaces, between which it can drop or delay packets.
// The chaos, mirror, relay and client tests use it. It needs root, and never filters the machine's own traffic.
package netns

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Prefix starts the name of every namespace that a Network creates. The process ID follows it.
const Prefix = "phtort-"

// commandTimeout bounds every external command.
const commandTimeout = 20 * time.Second

// Command runs an external command with the given standard input.
func Command(stdin string, name string, args ...string) error {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Stdin = strings.NewReader(stdin)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}

// commands runs command lines in order, and stops at the first failure.
func commands(lines ...string) error {
	for _, line := range lines {
		words := strings.Fields(line)
		if err := Command("", words[0], words[1:]...); err != nil {
			return err
		}
	}
	return nil
}

// Network is a virtual network on this machine. Each host is a network namespace, connected by a veth pair to a
// bridge in the hub namespace. This process is connected to the bridge too, from its own namespace. An nftables
// rule in the hub drops packets to create partitions.
type Network struct {
	prefix  string                    // prefix of the namespaces' names
	subnet  string                    // first three octets of the hosts' IP addresses
	home    string                    // name of the first region, which uses the main bridge
	far     map[string]*delayedRegion // bridges of the regions with added latency, by name
	regions []*delayedRegion          // every bridge that Close must remove, even if its setup failed

	mu      sync.Mutex
	hosts   map[string]string // IP address by host
	address int               // last octet of the most recently assigned address
	dropped map[Direction]int // number of active Drop calls for each direction
}

// Direction is a pair of hosts: the packets from the first to the second.
type Direction [2]string

// Addresses come from an unused /24 subnet. This process takes the subnet's first address.
const (
	labNet      = "10.119.%d."
	gatewayHost = 1
	firstHost   = 10
	lastHost    = 250
)

// networks counts the networks of this process, which need distinct names.
var networks atomic.Int64

// New creates the network without hosts.
func New() (_ *Network, err error) {
	id := fmt.Sprintf("%d-%d", os.Getpid(), networks.Add(1))
	l := &Network{
		prefix:  Prefix + id,
		hosts:   map[string]string{},
		far:     map[string]*delayedRegion{},
		address: firstHost - 1,
		dropped: map[Direction]int{},
	}
	l.subnet, err = freeSubnet()
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			l.Close()
		}
	}()
	hub, mine := l.namespace("hub"), "pht"+id
	err = commands(
		"ip netns add "+hub,
		"ip -n "+hub+" link add br0 type bridge",
		"ip -n "+hub+" link set br0 up",
		"ip link add "+mine+" type veth peer name mine netns "+hub,
		"ip -n "+hub+" link set mine master br0 up",
		fmt.Sprintf("ip addr add %s%d/24 dev %s", l.subnet, gatewayHost, mine),
		"ip link set "+mine+" up",
	)
	if err == nil {
		err = l.nft(`table bridge torture {
	set cut { type ipv4_addr . ipv4_addr; }
	set narrow { type ipv4_addr . ipv4_addr; }
	chain forward {
		type filter hook forward priority 0; policy accept;
		ip saddr . ip daddr @cut drop
		ip saddr . ip daddr @narrow ip length > 1400 drop
	}
}`)
	}
	return l, err
}

// freeSubnet returns a subnet that no interface uses. The search starts at the process ID, so that two processes
// that search at the same moment get different ones.
func freeSubnet() (string, error) {
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return "", err
	}
	for i := range 256 {
		subnet := fmt.Sprintf(labNet, (os.Getpid()+i)%256)
		if !slices.ContainsFunc(addrs, func(a net.Addr) bool { return strings.HasPrefix(a.String(), subnet) }) {
			return subnet, nil
		}
	}
	return "", errors.New("no free /24 subnet in 10.119.0.0/16")
}

// Gateway returns the address at which the hosts reach this process.
func (l *Network) Gateway() string { return l.subnet + strconv.Itoa(gatewayHost) }

func (l *Network) namespace(host string) string { return l.prefix + "-" + host }

func (l *Network) nft(script string) error {
	return Command(script, "ip", "netns", "exec", l.namespace("hub"), "nft", "-f", "-")
}

// Add creates a host without an address, attached to one of the hub's bridges.
func (l *Network) Add(host, bridge string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	hub, ns := l.namespace("hub"), l.namespace(host)
	port := fmt.Sprintf("v%d", len(l.hosts))
	l.hosts[host] = ""
	return commands(
		"ip netns add "+ns,
		"ip -n "+ns+" link set lo up",
		"ip -n "+hub+" link add "+port+" type veth peer name eth0 netns "+ns,
		"ip -n "+hub+" link set "+port+" master "+bridge+" up",
		"ip -n "+ns+" link set eth0 up",
	)
}

// Enter returns a command prefix that runs the rest of the command line on a host.
func (l *Network) Enter(host string) []string {
	return []string{"nsenter", "--net=" + filepath.Join("/run/netns", l.namespace(host)), "--"}
}

// Move gives a host a new address, and returns it.
func (l *Network) Move(host string) (string, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	used := map[string]bool{}
	for _, addr := range l.hosts {
		used[addr] = true
	}
	addr := ""
	for addr == "" || used[addr] {
		l.address++
		if l.address > lastHost {
			l.address = firstHost
		}
		addr = l.subnet + strconv.Itoa(l.address)
	}
	// Remove the old address first: when Linux removes a subnet's primary address, it also removes the
	// interface's other addresses in that subnet.
	ns := l.namespace(host)
	if old := l.hosts[host]; old != "" {
		if err := commands("ip -n " + ns + " addr del " + old + "/24 dev eth0"); err != nil {
			return "", err
		}
	}
	if err := commands("ip -n " + ns + " addr add " + addr + "/24 dev eth0"); err != nil {
		return "", err
	}
	l.hosts[host] = addr
	return addr, l.apply()
}

// Link switches a host's interface off or on.
func (l *Network) Link(host string, up bool) error {
	state := "down"
	if up {
		state = "up"
	}
	return commands("ip -n " + l.namespace(host) + " link set eth0 " + state)
}

// Drop makes the hub drop all packets in the given directions. Calls nest: each needs its own Restore.
func (l *Network) Drop(list []Direction) error { return l.change(list, 1) }

// Restore undoes one Drop.
func (l *Network) Restore(list []Direction) error { return l.change(list, -1) }

// DropLarge makes the hub drop packets of more than 1,400 bytes in the given directions, and in no others. It
// applies to the hosts' current addresses.
func (l *Network) DropLarge(list []Direction) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.load("narrow", list)
}

func (l *Network) change(list []Direction, by int) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, d := range list {
		l.dropped[d] += by
		if l.dropped[d] == 0 {
			delete(l.dropped, d)
		}
	}
	return l.apply()
}

// apply loads the set of dropped directions into nftables.
func (l *Network) apply() error { return l.load("cut", slices.Collect(maps.Keys(l.dropped))) }

// load replaces the contents of one of the hub's sets.
func (l *Network) load(set string, list []Direction) error {
	var pairs []string
	for _, d := range list {
		if from, to := l.hosts[d[0]], l.hosts[d[1]]; from != "" && to != "" {
			pairs = append(pairs, from+" . "+to)
		}
	}
	script := "flush set bridge torture " + set + "\n"
	if len(pairs) > 0 {
		script += "add element bridge torture " + set + " { " + strings.Join(pairs, ", ") + " }\n"
	}
	return l.nft(script)
}

// Close removes the network. No process may run on any host.
func (l *Network) Close() error {
	var errs []error
	for _, far := range l.regions {
		errs = append(errs, far.close())
	}
	return errors.Join(append(errs, removeNamespaces(l.prefix))...)
}

// removeNamespaces removes the namespaces whose names have a prefix, with their interfaces.
func removeNamespaces(prefix string) error {
	paths, err := filepath.Glob(filepath.Join("/run/netns", prefix+"-*"))
	for _, p := range paths {
		err = errors.Join(err, Command("", "ip", "netns", "del", filepath.Base(p)))
	}
	return err
}
