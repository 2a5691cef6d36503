package proctest

import (
	"context"
	"errors"
	"fmt"
)

// Newest waits until the cluster works at the highest feature level that the node knows. From then on, nodes of older releases cannot be used.
func (n *Node) Newest(ctx context.Context) error {
	return Until(ctx, func() error {
		v, err := n.Ask("PHONON.UPGRADE", "STATUS")
		if err == nil && v.Field("features").Int < v.Field("newest").Int {
			err = fmt.Errorf("the cluster works at feature level %d", v.Field("features").Int)
		}
		return err
	})
}

// Fill stores keys through a node, a thousand at a time. pair returns the name and the value of a key.
func (n *Node) Fill(keys int, pair func(i int) (name, value string)) error {
	c, err := n.Dial()
	if err != nil {
		return err
	}
	defer c.Close()
	for i := 0; i < keys; {
		var commands [][]string
		for ; i < keys && len(commands) < 1000; i++ {
			name, value := pair(i)
			commands = append(commands, []string{"SET", name, value})
		}
		replies, err := c.Pipe(commands)
		if err != nil {
			return err
		}
		for _, v := range replies {
			if v.IsError() {
				return errors.New(v.Str)
			}
		}
	}
	return nil
}
