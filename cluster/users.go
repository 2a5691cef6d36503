package cluster

import (
	"context"
	"fmt"
	"log/slog"

	"phonond/cluster/config"
	"phonond/cluster/membership"
	"phonond/cluster/metadata"
	"phonond/fsm/system"
	"phonond/redisproto"
)

// ChangeUsers changes the rules of the users in the system group, and waits for the nodes that can be reached.
func (b backend) ChangeUsers(ctx context.Context, change func(rules map[string]string) error) error {
	r := b.n.running.Load()
	if r == nil {
		return metadata.ErrNotUp
	}
	s, err := r.state.Change(ctx, func(s *system.State) error {
		if s.Users == nil {
			s.Users = map[string]string{}
		}
		return change(s.Users)
	})
	if err == nil {
		r.state.AwaitAll(ctx, s.Epoch)
	}
	return err
}

// confirmUsers gets the present users. Until then, this node has those from before its start.
func (n *Node) confirmUsers() bool {
	if _, err := n.state.Refresh(n.ctx); err != nil {
		return false
	}
	n.resp.ConfirmUsers()
	return true
}

// checkUsers returns an error if a new cluster cannot begin with the users in a configuration.
func checkUsers(conf *config.Config) error {
	n := &Node{cfg: Config{Config: conf}, log: slog.New(slog.DiscardHandler)}
	server, err := redisproto.New(n.respConfig(), backend{n})
	if err != nil {
		return err
	}
	defer server.Close()
	server.SetPasswords(conf.RESP.Passwords())
	_, err = firstUsers(server, conf)
	return err
}

// firstUsers returns the users with which this node would begin a cluster, in the form that is stored.
func firstUsers(server *redisproto.Server, conf *config.Config) (map[string]string, error) {
	rules, err := server.ParseUsers(conf.RESP.Users())
	if err != nil {
		return nil, fmt.Errorf("resp.users_file: %w", err)
	}
	return rules, nil
}

// openUsers sets the users before the first client connects: those that the cluster had when this node last ran, or else those
// with which it begins.
func (n *Node) openUsers(server *redisproto.Server) error {
	if s := membership.StateIn(n.cfg.Config.DataDir); s != nil {
		server.SetUsers(s.Users)
		return nil
	}
	users, err := firstUsers(server, n.cfg.Config)
	if err != nil {
		return err
	}
	n.membership.Users = users
	server.SetUsers(users)
	return nil
}
