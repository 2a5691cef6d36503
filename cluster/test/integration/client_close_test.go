package integration

import (
	"context"
	"fmt"
	"testing"
	"time"

	"phonond/client"
	"phonond/redisproto/feature"
)

// withEachFallback runs a test with all commands, and without those that older releases or ACL rules lack. Records do
// not coalesce.
func withEachFallback(t *testing.T, test func(t *testing.T, c *Cluster)) {
	t.Parallel()
	for _, forbidden := range [][]string{{}, {"-ref.records"}, {"-ref.records", "-ref.claim"}} {
		t.Run(fmt.Sprint(forbidden), func(t *testing.T) {
			t.Parallel()
			atLevel(t, feature.Jobs, func(t *testing.T, c *Cluster) {
				admin := c.Client("east-1")
				defer admin.Close()
				if reply := admin.Do(append([]string{"ACL", "SETUSER", "default"}, forbidden...)...); reply.IsError() {
					t.Fatal(reply.Str)
				}
				test(t, c)
			})
		})
	}
}

// A short job's Close races with the takeover in its background, and may begin at any step of that.
func TestCloseStoresAllAbandonedRecordsOfAResource(t *testing.T) {
	withEachFallback(t, func(t *testing.T, c *Cluster) {
		for _, doneLag := range []time.Duration{0, 20 * time.Millisecond} {
			for delay := time.Duration(0); delay < 40*time.Millisecond; delay += 2 * time.Millisecond {
				d := slowDatabase(10 * time.Millisecond)
				abandonRecords(t, c, d, 2)
				net := &commitTap{latency: 3 * time.Millisecond, doneLag: doneLag}
				job := c.worker(t, net, d.update(false), client.CacheOptions{})
				time.Sleep(delay)
				if err := job.Close(context.Background()); err != nil || d.events(t) != 2 {
					t.Errorf("Close after %v, with REF.DONE lagging by %v, has stored %d of 2 records: %v",
						delay, doneLag, d.events(t), err)
				}
				job.waitEmpty(c)
				job.p.Close(context.Background())
				job.cl.Close()
			}
		}
	})
}

func TestCloseDoesNotWaitForRecordsThatArriveLater(t *testing.T) {
	withEachFallback(t, func(t *testing.T, c *Cluster) {
		const storeTime = 200 * time.Millisecond
		d := slowDatabase(storeTime)
		abandonRecords(t, c, d, 1)
		job := c.worker(t, &commitTap{}, d.update(false), client.CacheOptions{})
		defer job.cl.Close()
		c.Wait("the takeover", func() bool { return d.mostTries() == 1 })

		producer := c.worker(t, &commitTap{}, d.update(false), client.CacheOptions{})
		defer producer.cl.Close()
		closed := make(chan error, 1)
		go func() { closed <- job.Close(context.Background()) }()
		for i := 0; i < 10 && len(closed) == 0; i++ {
			time.Sleep(storeTime / 4)
			producer.set("a", fmt.Sprint("later-", i))
			producer.mergeAll()
		}
		if len(closed) == 0 {
			t.Errorf("Close is still waiting after %d records", d.events(t))
		}
		if err := <-closed; err != nil {
			t.Error(err)
		}
		job.waitEmpty(c)
	})
}

// abandonRecords leaves n finished records of one resource in the cluster, which no process has claimed.
func abandonRecords(t *testing.T, c *Cluster, d *database, n int) {
	w := c.worker(t, &commitTap{}, d.update(false), client.CacheOptions{})
	defer w.cl.Close()
	_, token := w.queueBehindOther(n)
	w.p.Close(context.Background())
	w.do("REF.DONE", "phonon_a", token)
}
