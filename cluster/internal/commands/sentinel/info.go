package sentinel

import (
	"fmt"
	"net"
	"os"
	"time"

	"phonond/cluster/internal/commands/info"
	"phonond/redisproto"
	"phonond/redisproto/resp"
)

// INFO [section [section ...]]
//
// It has the sections of a Redis Sentinel. Clients and Stats describe the Sentinel port, and CPU the whole process.
func (s *Sentinel) info(v *view, args [][]byte) resp.Value {
	return info.Reply(args, []info.Section{
		{Name: "Server", Fields: s.infoServer},
		{Name: "Clients", Fields: s.port.InfoClients},
		{Name: "Stats", Fields: s.port.InfoStats},
		{Name: "CPU", Fields: info.CPU},
		{Name: "Sentinel", Fields: v.infoSentinel},
	})
}

func field(name string, value any) redisproto.Field {
	return redisproto.Field{Name: name, Value: fmt.Sprint(value)}
}

func (s *Sentinel) infoServer() []redisproto.Field {
	_, port, _ := net.SplitHostPort(s.Settings.SentinelAddr())
	up := int64(time.Since(s.Started).Seconds())
	return []redisproto.Field{
		field("redis_version", s.Settings.RESP.RedisVersion),
		field("redis_mode", "sentinel"),
		field("process_id", os.Getpid()),
		field("run_id", info.RedisID(s.Peers.Self)),
		field("tcp_port", port),
		field("uptime_in_seconds", up),
		field("uptime_in_days", up/86400),
	}
}

func (v *view) infoSentinel() []redisproto.Field {
	fields := []redisproto.Field{
		field("sentinel_masters", len(v.masters)),
		field("sentinel_tilt", 0),
		field("sentinel_tilt_since_seconds", -1),
		field("sentinel_running_scripts", 0),
		field("sentinel_scripts_queue_length", 0),
		field("sentinel_simulate_failure_flags", 0),
	}
	for i, m := range v.masters {
		status := "ok"
		if m.objectivelyDown() {
			status = "odown"
		} else if m.down {
			status = "sdown"
		}
		fields = append(fields, field(fmt.Sprint("master", i),
			fmt.Sprintf("name=%s,status=%s,address=%s,slaves=%d,sentinels=%d",
				m.name, status, m.addr, len(v.replicasOf(&m)), len(v.sentinels)+1)))
	}
	return fields
}
