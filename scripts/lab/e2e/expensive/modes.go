package expensive

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/respclient"
)

// mode is a way to send an input n times. It returns the commands of each connection.
type mode struct {
	name string
	most int // the limit of n
	send func(steps [][]string, vars variables, n int) [][][]string
}

var alone = mode{"alone", 1, pipelined}

var modes = []mode{
	{"pipelined", 1000, pipelined},
	{"in a transaction", 1000, inTransaction},
	{"in a script", 1000, inScript},
	{"from many clients", 400, fromManyClients},
}

// These are not among the modes that repeat an expensive input heavily, which would take too long. What many long
// pipelines hold while they wait is the same for any command, so a few cheap ones stand for all.
var (
	manyShortPipelines = mode{"from many clients, each pipelined", lightRepetitions, eachPipelined(lightRepetitions)}
	manyLongPipelines  = mode{"from many clients, each pipelined", 400, eachPipelined(4096)}
)

func repetition(steps [][]string, vars variables, i int) (commands [][]string) {
	for _, step := range steps {
		commands = append(commands, vars.resolve(step, i))
	}
	return commands
}

func pipelined(steps [][]string, vars variables, n int) [][][]string {
	return [][][]string{slices.Concat(fromManyClients(steps, vars, n)...)}
}

func inTransaction(steps [][]string, vars variables, n int) [][][]string {
	return [][][]string{slices.Concat([][]string{{"MULTI"}}, pipelined(steps, vars, n)[0], [][]string{{"EXEC"}})}
}

// repeatScript runs ARGV[1] times the commands that follow, each after the number of its arguments. It returns all
// replies.
const repeatScript = `
local replies = {}
for i = 1, tonumber(ARGV[1]) do
	local at = 2
	while ARGV[at] do
		local args = {unpack(ARGV, at + 1, at + ARGV[at])}
		for j, arg in ipairs(args) do
			if arg == 'new:0' then args[j] = 'new:' .. i end
		end
		replies[#replies + 1] = redis.pcall(unpack(args))
		at = at + #args + 1
	end
end
return replies`

func inScript(steps [][]string, vars variables, n int) [][][]string {
	eval := []string{"EVAL", repeatScript, "0", strconv.Itoa(n)}
	for _, args := range repetition(steps, vars, 0) {
		eval = append(append(eval, strconv.Itoa(len(args))), args...)
	}
	return [][][]string{{eval}}
}

func fromManyClients(steps [][]string, vars variables, n int) (conns [][][]string) {
	for i := range n {
		conns = append(conns, repetition(steps, vars, i))
	}
	return conns
}

// eachPipelined returns a mode's send function, in which n clients each send the same pipeline of depth repetitions.
func eachPipelined(depth int) func(steps [][]string, vars variables, n int) [][][]string {
	return func(steps [][]string, vars variables, n int) [][][]string {
		return slices.Repeat(pipelined(steps, vars, depth), n)
	}
}

// maxResponseBytes is how much a connection reads before it hangs up. A node that builds too many replies at once has
// done so by then.
const maxResponseBytes = 64 << 20

// response is what a connection has received.
type response struct {
	first string // the first line
	bytes int64
}

// exchange sends each list of commands on a connection of its own, all at the same time, and discards the replies. A
// node may close a connection, but must not leave it without an answer.
func exchange(addr string, conns [][][]string) ([]response, error) {
	opened := make([]net.Conn, len(conns))
	for i := range conns {
		c, err := net.DialTimeout("tcp", addr, proctest.Timeout)
		if err != nil {
			return nil, err
		}
		defer c.Close()
		opened[i] = c
	}
	responses := make([]response, len(conns))
	err := proctest.Parallel(len(conns), func(i int) (err error) {
		responses[i], err = converse(opened[i], conns[i])
		return err
	})
	return responses, err
}

// converse does not count replies, because some commands have none or several. It ends with RESET, after which any
// connection answers ECHO, and reads up to that answer, or up to [maxResponseBytes].
func converse(c net.Conn, commands [][]string) (r response, _ error) {
	const marker = "that was the last reply"
	var request []byte
	for _, args := range slices.Concat(commands, [][]string{{"RESET"}, {"ECHO", marker}}) {
		request = respclient.AppendCommand(request, args...)
	}
	go c.Write(request) // ends when c is closed; the reads below notice a failure

	end := []byte("\n" + marker + "\r\n")
	buf, kept := make([]byte, 32<<10), 0
	for !bytes.HasSuffix(buf[:kept], end) && r.bytes < maxResponseBytes {
		kept = copy(buf, buf[max(kept-len(end), 0):kept])
		c.SetReadDeadline(time.Now().Add(proctest.Timeout))
		n, err := c.Read(buf[kept:])
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return r, fmt.Errorf("no reply within %v", proctest.Timeout)
		} else if err != nil {
			break
		}
		if r.bytes == 0 {
			r.first, _, _ = strings.Cut(string(buf[:min(n, 200)]), "\r")
		}
		kept += n
		r.bytes += int64(n)
	}
	return r, nil
}

// reply returns the first reply if it is an error, and otherwise OK.
func (r response) reply() resp.Value {
	if text, isError := strings.CutPrefix(r.first, "-"); isError {
		return resp.Err(text)
	}
	return resp.OK
}
