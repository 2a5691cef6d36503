package admin_test

import (
	"fmt"
	"strings"
	"testing"

	"phonond/cluster/config"
	"phonond/cluster/test/clustertest"
	"phonond/scripts/harness/virtualtime"
)

func TestStatusShowsNodesThatDisagreeOnPassword(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c := clustertest.New(t, clustertest.Region{Name: "us", Nodes: 3})
		defer c.Close()
		configs := map[string]config.Config{}
		c.Configure = func(conf *config.Config) { configs[conf.Node] = *conf }
		c.StartAll()
		client := c.Client("us-1")
		for _, step := range []struct{ node, passwords, want string }{
			{"us-1", clustertest.Password + "\nnew", "a password is accepted by us-1, but not by us-2, us-3"},
			{"us-2", "new", "no password is accepted by all nodes"},
			{"us-3", "new", "a password is accepted by us-1, but not by us-2, us-3"},
			{"us-1", "new\nnew ", ""},
		} {
			conf := configs[step.node]
			conf.RESP.Password = config.Secret(step.passwords)
			if err := c.Node(step.node).Renew(&conf); err != nil {
				t.Fatal(err)
			}
			if got := fmt.Sprint(client.Do("PHONON.STATUS")); !strings.Contains(got, step.want) || step.want == "" && strings.Contains(got, "password") {
				t.Errorf("after %+v, the status is %s", step, got)
			}
		}
	})
}
