package transfer_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"phonond/cmd/internal/infile"
	"phonond/cmd/internal/transfer"
	"phonond/scripts/harness/proctest"
)

// The capacity check must use the memory that keys take in the cluster, which is many times their size in a file or
// in the compact encodings of Redis.
func TestImportEstimatesMemoryOfCluster(t *testing.T) {
	source, tests := proctest.RunRedis(t), map[string]func(scenario){}
	for _, write := range []string{
		"setex k 1000 %d", "rpush k %d", "sadd k %d", "hset k %d value", "zadd k 0.123456789012345 %d",
		"xadd k * temperature %d",
	} {
		tests[strings.Fields(write)[0]] = func(s scenario) {
			commands := []string{"flushall"}
			for i := range 120 {
				commands = append(commands, fmt.Sprintf(write, i))
			}
			s.do(source, commands...)
			file, err := infile.Open(s.Context(), save(s.T, source), nil)
			must(s.T, err)
			defer file.Close()

			fromServer := s.growth(transfer.Options{From: serverAt(source), DryRun: true})
			fromFile := s.growth(transfer.Options{File: file})
			used := float64(pipe(s.T, dial(s.T, s.cluster), [][]string{{"memory", "usage", "k"}})[0].Int)
			if fromFile < 0.85*used || fromFile > 1.15*used || fromServer < used/2 {
				s.Errorf("the key takes %v bytes; estimated %v from the file, %v from the server", used, fromFile, fromServer)
			}
			replace := transfer.Options{File: file, Existing: transfer.Replace}
			if again := s.growth(replace); again != 0 {
				s.Errorf("a repeated import needs %v bytes", again)
			}
			const small = 96
			s.do(s.cluster, "set k v")
			if got := s.growth(replace); got != fromFile-small {
				s.Errorf("replacing a small value needs %v bytes, want %v", got, fromFile-small)
			}
		}
	}
	runScenarios(t, nil, tests)
}

// growth runs an import, and returns its estimate of the memory that it needs.
func (s scenario) growth(o transfer.Options) (bytes float64) {
	o.To = serverAt(s.cluster)
	o.Prepare = func(_ context.Context, growth []transfer.Growth) error {
		for _, g := range growth {
			bytes += float64(g.Bytes)
		}
		return nil
	}
	_, err := transfer.New(o).Run(s.Context())
	must(s.T, err)
	return bytes
}
