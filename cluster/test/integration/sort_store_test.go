package integration

import (
	"slices"
	"strings"
	"testing"

	"phonond/cluster/config"
)

func TestSortIsRoutedByItsLastStoreIfAKeyIsNamedLikeAnOption(t *testing.T) {
	t.Parallel()
	westPrefix := func(c *config.Config) { c.PlacementRules = config.Rules{{Prefix: "w:", Region: "west"}} }
	withConfig(t, westPrefix, func(t *testing.T, c *Cluster) {
		client := c.Client("east-1")
		defer client.Close()
		client.MustDo("RPUSH", "list", "1", "2", "3")
		client.MustDo("RPUSH", "w:list", "1", "2", "3")
		for _, script := range []bool{false, true} {
			sort := func(key, options string) []string {
				call := append([]string{"SORT", key}, strings.Fields(options)...)
				if script {
					return slices.Concat([]string{"EVAL", "return redis.call(unpack(ARGV))", "1", key}, call)
				}
				return call
			}
			for _, name := range []string{"by", "get", "limit"} {
				call := sort("list", "STORE "+name+" STORE w:sorted")
				if v := client.Do(call...); !strings.Contains(v.Str, `"w:sorted"`) {
					t.Errorf("%q = %v, want an error that names the key of the other region", call, v)
				}
				client.MustDo("DEL", "w:sorted")
				call = sort("w:list", "GET # STORE "+name+" STORE w:sorted LIMIT 0 2 DESC")
				v := client.Do(call...)
				if got := flatten(client.Do("LRANGE", "w:sorted", "0", "-1")); got != "3 2" {
					t.Errorf("%q = %v and stored %q, want 3 2", call, v, got)
				}
			}
		}
	}, twoByTwo...)
}
