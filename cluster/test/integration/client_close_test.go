package integration

import (
	"context"
	"fmt"
	"testing"
	"time"

	"phonond/client"
)

// A short job's Close races with the takeover in its background, and may begin at any step of that.
func TestCloseStoresAllAbandonedRecordsOfAResource(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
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
	}, oneNode)
}

func TestCloseDoesNotWaitForRecordsThatArriveLater(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		const storeTime = 200 * time.Millisecond
		d := slowDatabase(storeTime)
		abandonRecords(t, c, d, 1)
		job := c.worker(t, &commitTap{}, d.update(false), client.CacheOptions{})
		defer job.cl.Close()
		c.Wait("the takeover", func() bool { return d.mostTries() == 1 })

		producer := c.worker(t, &commitTap{separate: true}, d.update(false), client.CacheOptions{})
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
	}, oneNode)
}

// abandonRecords leaves n finished records of one resource in the cluster, which no process has claimed.
func abandonRecords(t *testing.T, c *Cluster, d *database, n int) {
	w := c.worker(t, &commitTap{separate: true}, d.update(false), client.CacheOptions{})
	defer w.cl.Close()
	_, token := w.queueBehindOther(n)
	w.p.Close(context.Background())
	w.do("REF.DONE", "phonon_a", token)
}
