//go:build unix

package alerts

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"phonond/scripts/harness/netns"
	"phonond/scripts/harness/proctest"
)

// cause is one failure of a cluster of 2+2+1 nodes, and the pages that it must send.
type cause struct {
	what, goal string
	inject     func(context.Context, *site) error
	pages      []string // the alerts of the notifications, sorted
	then       func(context.Context, *site) error
}

var causes = []cause{
	{"a node dies", "region", kill("a-2"), []string{"PhonondGoalNotMet", "PhonondNodeDown"}, replaceMachine},
	{"a link between regions fails", "region", cut("a", "b"), []string{"PhonondLinkRelayed"}, nil},
	{"a node is cut off", "region", cut("a-2", ""), []string{"PhonondGoalNotMet", "PhonondLinkDown"}, nil},
	{"a region dies", "region", kill("b"), []string{"PhonondGoalNotMet", "PhonondNodeDown"}, nil},
	{"a region dies, with a quorum", "node", kill("b"), []string{"PhonondGoalNotMet", "PhonondGroupWithoutLeader"}, nil},
	{"the certificates expire", "region", expire, []string{"PhonondCertificateExpired"}, requireOutage},
}

// site is a cluster on a network of its own, with its monitoring.
type site struct {
	*proctest.Cluster
	network *netns.Network
	secrets *netns.Secrets
	monitor *monitor
}

// nodes returns the nodes whose ids have a prefix.
func (s *site) nodes(prefix string) []*proctest.Node {
	return slices.DeleteFunc(slices.Clone(s.Nodes()), func(n *proctest.Node) bool {
		return !strings.HasPrefix(n.ID, prefix)
	})
}

func kill(prefix string) func(context.Context, *site) error {
	return func(_ context.Context, s *site) error { return s.Kill(s.nodes(prefix)...) }
}

func cut(one, other string) func(context.Context, *site) error {
	return func(_ context.Context, s *site) error {
		var links []netns.Direction
		for _, a := range s.nodes(one) {
			for _, b := range s.nodes(other) {
				if a != b {
					links = append(links, netns.Direction{a.ID, b.ID}, netns.Direction{b.ID, a.ID})
				}
			}
		}
		return s.network.Drop(links)
	}
}

// expire lets the nodes' certificates expire. Open connections outlive them, so a brief partition ends those.
func expire(ctx context.Context, s *site) error {
	end := time.Now().Add(20 * time.Second) // a node does not load a certificate that has expired
	for _, n := range s.Nodes() {
		if err := s.secrets.Certify(n.Region, n.ID, end); err != nil {
			return err
		}
	}
	return errors.Join(s.awaitAlert(ctx, "PhonondCertificateExpired"), cut("", "")(ctx, s), requireOutage(ctx, s),
		s.network.Drop(nil))
}

func requireOutage(ctx context.Context, s *site) error {
	return s.awaitAlert(ctx, "PhonondNodeNotServing")
}

func (s *site) awaitAlert(ctx context.Context, name string) error {
	return proctest.Within(ctx, fireTimeout, func() error {
		firing, err := s.monitor.prometheus.Firing(ctx)
		if err == nil && !slices.Contains(firing, name) {
			err = fmt.Errorf("firing alerts: %v, want %s", firing, name)
		}
		return err
	})
}

// replaceMachine starts the dead node at another address with an empty disk. Nothing else is told of that: neither
// Prometheus, nor the other nodes, which then restart with their old files.
func replaceMachine(ctx context.Context, s *site) error {
	node := s.Node("a-2")
	others := s.Others(s.Node("a-2"))
	old := map[string][]byte{}
	for _, n := range others {
		text, err := os.ReadFile(n.ConfigFile())
		if err != nil {
			return err
		}
		old[n.ConfigFile()] = text
	}
	err := errors.Join(os.RemoveAll(node.DataDir), s.Move(node))
	for path, text := range old {
		err = errors.Join(err, os.WriteFile(path, text, 0o600))
	}
	if err := errors.Join(err, node.StartAndWait(ctx)); err != nil {
		return err
	}
	if err := errors.Join(s.Kill(s.Nodes()...), s.Start(ctx)); err != nil {
		return err
	}
	return proctest.Within(ctx, fireTimeout, func() error {
		firing, err := s.monitor.prometheus.Firing(ctx)
		if err == nil && slices.Contains(firing, "PhonondNodeDown") {
			err = errors.New("PhonondNodeDown still fires after the replacement")
		}
		return err
	})
}

// checkPages injects each cause into a cluster of its own, at the same time.
func checkPages(ctx context.Context, program string) error {
	sites := make([]*netns.Network, len(causes))
	for i := range sites { // one after the other, so that each finds a free subnet
		network, err := netns.New()
		if err != nil {
			return err
		}
		defer network.Close()
		sites[i] = network
	}
	return proctest.Parallel(len(causes), func(i int) error {
		if err := causes[i].check(ctx, program, sites[i]); err != nil {
			return fmt.Errorf("%s: %w", causes[i].what, err)
		}
		return nil
	})
}

func (k cause) check(ctx context.Context, program string, network *netns.Network) error {
	dir, err := os.MkdirTemp("", "phonond-pages-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	secrets, err := netns.NewSecrets(dir)
	if err != nil {
		return err
	}
	o := proctest.Options{
		Program:  program,
		Password: secrets.Password,
		Flags:    []string{"--survival-goal=" + k.goal},
		Regions:  []proctest.Region{{Name: "a", Nodes: 2}, {Name: "b", Nodes: 2}, {Name: "c", Nodes: 1}},
		Host: func(node, region string) (h proctest.Host, err error) {
			if err = network.Add(node, "br0"); err != nil {
				return h, err
			}
			h.HTTP, h.Enter = "0.0.0.0:"+httpPort, network.Enter(node)
			h.Move = func() (resp, cluster, gossip string, err error) {
				ip, err := network.Move(node)
				return ip + ":6379", ip + ":7379", ip + ":7946", err
			}
			h.Flags, err = secrets.Flags(region, node)
			return h, err
		},
	}
	return proctest.With(ctx, o, func(c *proctest.Cluster) error {
		m, err := startMonitor(ctx, c, secrets.Password)
		if err != nil {
			return err
		}
		defer m.close()
		s := &site{Cluster: c, network: network, secrets: secrets, monitor: m}
		if err := k.inject(ctx, s); err != nil {
			return err
		}
		proctest.Sleep(ctx, longestDelay+20*time.Second) // a page that must not come has no condition to wait for
		if pages := m.pages(); !slices.Equal(pages, k.pages) {
			return fmt.Errorf("the pages are %v, want %v", pages, k.pages)
		}
		fmt.Printf("%-70s pages: %s\n", k.what, strings.Join(k.pages, ", "))
		if k.then == nil {
			return nil
		}
		return k.then(ctx, s)
	})
}
