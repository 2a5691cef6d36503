package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// transcripts returns the commands in fsm's test transcripts, which cover all data types. It omits blocking
// commands, and those that would delete the workload's keys.
func transcripts() (commands []string, err error) {
	paths, err := filepath.Glob("fsm/testdata/*.txt")
	if err != nil || len(paths) == 0 {
		return nil, fmt.Errorf("there are no transcripts in fsm/testdata: run this in the root of the repository (%v)", err)
	}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		for line := range strings.Lines(string(text)) {
			mark, command, found := strings.Cut(strings.TrimSpace(line), "> ")
			name, _, _ := strings.Cut(strings.ToUpper(command), " ")
			if !found || strings.Trim(mark, "~3!$") != "" {
				continue
			}
			switch name {
			case "FLUSHALL", "SWAPDB", "SELECT", "BLPOP", "BRPOP", "BLMOVE", "BRPOPLPUSH", "BLMPOP", "BZPOPMIN", "BZPOPMAX", "BZMPOP":
			default:
				commands = append(commands, command)
			}
		}
	}
	return commands, nil
}

// phonondCommands returns commands that exercise phonond's extensions. Their keys include the round's number,
// so that every round uses fresh keys.
func phonondCommands(session, round string) []string {
	return strings.Split(strings.NewReplacer("SESSION_ID", session, "ROUND", round).Replace(phonondScript), "\n")
}

const phonondScript = `LOCK.ACQUIRE ROUND:exclusive worker-1 3600000000 SESSION SESSION_ID META job-7
LOCK.ACQUIRE ROUND:shared reader-1 3600000000 SHARED
LOCK.ACQUIRE ROUND:shared reader-2 1800000000 SHARED SESSION SESSION_ID
LOCK.ACQUIRE ROUND:counted worker-1 3600000000 REENTRANT
LOCK.ACQUIRE ROUND:counted worker-1 3600000000 REENTRANT
LOCK.ACQUIRE ROUND:delayed worker-1 3600000000 DELAY 1800000 SESSION SESSION_ID
LOCK.MULTI 2 {ROUND}:a {ROUND}:b worker-2 3600000000
LOCK.ACQUIRE ROUND:exclusive worker-2 3600000000
SET ROUND:plain somebody NX PX 3600000000
SET ROUND:plain another NX PX 3600000000
SEM.ACQUIRE ROUND:permits worker-1 3600000000 LIMIT 3 PERMITS 2 SESSION SESSION_ID
SEM.ACQUIRE ROUND:permits worker-2 3600000000 LIMIT 3
SEM.ACQUIRE ROUND:permits worker-3 3600000000 LIMIT 3
SEM.LIMIT ROUND:permits 5
REF.ACQUIRE User.ROUND process-1 SESSION SESSION_ID
REF.ACQUIRE User.ROUND process-2
REF.TOUCH User.ROUND process-2 MODIFIED
HSET phonon_User.ROUND.nodelist process-3 1766000000
SET User.ROUND "{\"total\": 12}"
SCRIPT LOAD "return redis.call('INCRBY', KEYS[1], ARGV[1])"
EVAL "redis.call('RPUSH', KEYS[1], ARGV[1], 'b') redis.call('PEXPIRE', KEYS[1], 7200000000) return redis.call('LLEN', KEYS[1])" 1 ROUND:script a
EVAL "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end" 1 ROUND:plain nobody`

// sendCommands sends commands of all kinds to a node.
func (r *rolling) sendCommands(n *proctest.Node) error {
	c, err := n.Dial()
	if err != nil {
		return err
	}
	defer c.Close()
	r.rounds++
	round := fmt.Sprintf("r%d", r.rounds)
	v, err := c.Must("SESSION.OPEN", "3600000", "ID", round)
	if err != nil {
		return err
	}
	lines := phonondCommands(v.Str, round)
	lines = append(lines, "SELECT 5", "FLUSHDB")
	lines = append(lines, r.commands...)
	lines = append(lines, "SESSION.CLOSE "+v.Str)
	for some := range slices.Chunk(lines, 100) {
		replies, err := c.Inline(some...)
		if err != nil {
			return fmt.Errorf("node %s, %s: %w", n.ID, some[len(replies)], err)
		}
		if i := slices.IndexFunc(replies, isUnanswered); i >= 0 {
			return fmt.Errorf("node %s, %s: %s", n.ID, some[i], replies[i].Str)
		}
	}
	if err := r.resizeCollections(c); err != nil {
		return fmt.Errorf("node %s: %w", n.ID, err)
	}
	return nil
}

func isUnanswered(v resp.Value) bool {
	return v.IsError() && (strings.HasPrefix(v.Str, "TIMEOUT") || strings.HasPrefix(v.Str, "UNKNOWN"))
}

// resizeCollections continues a workload in which collections change between the packed form and B-trees. The
// digests cover every length, and the replies of writes such as SPOP. Transactions keep the number of commits low.
func (r *rolling) resizeCollections(c *proctest.Conn) error {
	const transactions, calls = 15, 50
	for range transactions {
		commands := [][]string{{"MULTI"}}
		for len(commands) <= calls {
			// With a random read, the leader would log the effects instead of the calls.
			if next := r.collections.Next(); !strings.Contains(next[0], "RAND") {
				commands = append(commands, next)
			}
		}
		replies, err := c.MustPipe(append(commands, []string{"EXEC"}))
		if err != nil {
			return fmt.Errorf("resize collections: %w", err)
		}
		if got := len(replies[len(replies)-1].Elems); got != calls {
			return fmt.Errorf("resize collections: EXEC has %d replies, want %d", got, calls)
		}
	}
	return nil
}
