package backup

import (
	"context"
	"fmt"
	"io"

	"github.com/redis/go-redis/v9"

	"phonond/fsm"
)

// firstEarlyCheck is the amount of data in a stream after which the cluster's capacity is first checked. It is
// checked again whenever the amount has doubled.
const firstEarlyCheck = 16 << 20

// counter returns the function that adds the blocks of file to the plan. For a pipe or a gzip file, whose end may be
// arbitrarily far, it fails once the cluster cannot hold them. Other files are read to the end, so that the error
// states all that is needed.
func (p *plan) counter(file io.Reader) func(context.Context, fsm.Block) error {
	if f, ok := file.(interface{ Streamed() bool }); !ok || !f.Streamed() {
		return p.addBlock
	}
	next := int64(firstEarlyCheck)
	return func(ctx context.Context, b fsm.Block) error {
		err, total := p.addBlock(ctx, b), int64(0)
		for region, sent := range p.sent {
			total += max(sent, p.growth[region])
		}
		if err != nil || total < next {
			return err
		}
		next = 2 * total
		if err = p.checkAnyPlacement(ctx, total); redis.HasErrorPrefix(err, errPrefixNoCapacity) {
			return fmt.Errorf("the first %d MiB of the backup are already too much: %w", total>>20, err)
		}
		return err
	}
}

// checkAnyPlacement fails only if total bytes cannot fit under any placement rules, since a restore may change them.
// Some region gets at least an equal share.
func (p *plan) checkAnyPlacement(ctx context.Context, total int64) error {
	regions, err := p.Client.Admin().Regions(ctx)
	for _, r := range regions {
		if _, err = p.step(ctx, "CAPACITY", r.Name, total/int64(len(regions))); !redis.HasErrorPrefix(err, errPrefixNoCapacity) {
			break
		}
	}
	return err
}
